//! The table of users that is in force on this node, and changes on their way to the controller.
//!
//! A change is applied to the table here, and the controller takes the result unless another node was faster. Then it is
//! applied again, to that node's result.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_acl::{Change, DEFAULT, Rules, SlowHash, Table};
use quorate_proto::{Answer, Users};
use quorate_store::{ClientOutcome, Input, RequestId};

use crate::AUDIT;
use crate::config::ServerConfig;

/// The store's name for the change that is under way. No connection has it.
pub(crate) const UNDER_WAY: RequestId = RequestId::DRIVER_MAX;

const NOT_BEGUN: &str = "NOTAPPLIED the controller does not answer; the users were not changed";
const NOT_CONFIRMED: &str = "UNKNOWN the controller or most stores do not answer; the users may or may not have changed, and \
                             nodes that are cut off may still serve by the old ones";

/// A change, and who wants it.
pub(crate) struct Wish {
    pub(crate) change: Change,
    /// The command that waits. `None` for the node's settings, and after the deadline.
    pub(crate) id: Option<RequestId>,
    pub(crate) deadline_us: u64,
    /// For the audit.
    pub(crate) by: String,
}

/// How many of the users that a change names were there before, or the error reply.
pub(crate) type Changed = Result<usize, String>;

#[derive(Default)]
pub(crate) struct Changes {
    /// The store's users, and on top of them the node's password until the cluster has taken it.
    table: Arc<Table>,
    number: u64,
    /// That password: as a change, and its hash.
    setting: Option<(Change, SlowHash)>,
    waiting: VecDeque<Wish>,
    /// With its number, the table that it makes, and its result.
    under_way: Option<(Wish, u64, Table, usize)>,
    /// Another node has taken this number, so nothing is tried before its change is here.
    taken: u64,
    pub(super) replies: Vec<(RequestId, Changed)>,
}

impl Changes {
    pub(crate) fn new(config: &ServerConfig, cluster: u128) -> Self {
        let (mut setting, mut waiting) = (None, VecDeque::new());
        if let Some(password) = &config.security.password {
            let hash = SlowHash::of(cluster, DEFAULT, quorate_acl::Digest::of(password.0.as_bytes()));
            let rules = |words: &str| {
                let mut rules =
                    Rules::new(DEFAULT, words.split(' ').map(str::as_bytes)).expect("valid rules");
                rules.hash(|_, _| hash);
                rules
            };
            let change = Change::Setting(rules("on resetpass >"));
            let reset = config
                .reset_default_user
                .then(|| Change::Set(rules("reset on ~* &* +@all >")));
            let wish = |change| Wish {
                change,
                id: None,
                deadline_us: u64::MAX,
                by: "the node's settings".to_owned(),
            };
            waiting.extend([change.clone()].into_iter().chain(reset).map(wish));
            setting = Some((change, hash));
        }
        Self {
            setting,
            waiting,
            ..Self::default()
        }
    }

    /// The same for another worker, which leaves it to this one to bring the node's settings to the cluster.
    pub(crate) fn for_another_worker(&self) -> Self {
        Self {
            setting: self.setting.clone(),
            ..Self::default()
        }
    }

    pub(super) fn table(&self) -> &Table {
        &self.table
    }

    /// The number of the last change that the table has.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Takes over the store's users, and returns the table in force. `None` if they cannot be read.
    pub(crate) fn adopt(&mut self, users: &Users) -> Option<Arc<Table>> {
        let mut table = self.table.decode_next(&users.table)?;
        if let Some((change, hash)) = &self.setting {
            match table.changed(change, 0, 0) {
                Ok(with_it) if with_it != table => table = with_it,
                _ => {
                    if !table.default_user().accepts(*hash, 0) || table.default_user().is_open() {
                        tracing::warn!(
                            "requirepass does nothing: the default user was changed after the cluster took this password"
                        );
                    }
                    self.setting = None;
                }
            }
        }
        (self.table, self.number) = (Arc::new(table), users.edition.change);
        Some(Arc::clone(&self.table))
    }

    /// Takes a change whose passwords are hashed.
    pub(crate) fn push(&mut self, wish: Wish) {
        self.waiting.push_back(wish);
    }

    /// The next change for the store. `is_served` says whether a command's connection still is: it may have been ended
    /// because its user was not to be let in.
    pub(crate) fn next(
        &mut self,
        wall_ms: u64,
        dates_rules: bool,
        mut is_served: impl FnMut(RequestId) -> bool,
    ) -> Option<Input> {
        while self.under_way.is_none() && self.number >= self.taken {
            let wish = self.waiting.pop_front()?;
            if matches!(wish.change, Change::Setting(_)) && self.setting.is_none() {
                continue;
            }
            if wish.id.is_some_and(|id| !is_served(id)) {
                self.reply(
                    &wish,
                    Err("NOTAPPLIED the connection has ended; the users were not changed".to_owned()),
                );
                continue;
            }
            let change = self.number + 1;
            match self.table.changed(&wish.change, change, wall_ms) {
                Err(error) => self.reply(&wish, Err(error.to_string())),
                // Any other change that changes nothing may repeat one that is not in force everywhere yet.
                Ok(table) if self.number == 0 && table == Table::default() => self.reply(&wish, Ok(0)),
                Ok(mut table) => {
                    if dates_rules {
                        table.date_rules(&self.table, wall_ms);
                    }
                    let mut names: Vec<_> = wish
                        .change
                        .names()
                        .iter()
                        .filter(|name| self.table.get(name).is_some())
                        .collect();
                    names.sort_unstable();
                    names.dedup();
                    let (found, bytes) = (names.len(), table.encode().into());
                    self.under_way = Some((wish, change, table, found));
                    return Some(Input::ChangeUsers {
                        id: UNDER_WAY,
                        change,
                        table: bytes,
                    });
                }
            }
        }
        None
    }

    /// The store has answered.
    pub(crate) fn ended(&mut self, outcome: &ClientOutcome, now_us: u64) {
        let Some((wish, change, table, found)) = self.under_way.take() else {
            return;
        };
        if *outcome == ClientOutcome::Done(Answer::Nil) {
            self.taken = change;
            if now_us < wish.deadline_us || wish.id.is_some() {
                self.waiting.push_front(wish);
            }
            return;
        }
        for name in wish.change.names() {
            let (by, user) = (&wish.by, String::from_utf8_lossy(name));
            match table.get(name).map(|user| user.describe()) {
                Some(now) => {
                    tracing::info!(target: AUDIT, by, change, now = &*String::from_utf8_lossy(&now), "user changed")
                }
                None if found > 0 => tracing::info!(target: AUDIT, by, change, user = &*user, "user deleted"),
                None => {}
            }
        }
        let is_in_force = *outcome == ClientOutcome::Done(Answer::Ok);
        self.reply(
            &wish,
            if is_in_force {
                Ok(found)
            } else {
                Err(NOT_CONFIRMED.to_owned())
            },
        );
    }

    /// Answers the commands whose time is over.
    pub(crate) fn expire(&mut self, now_us: u64) {
        while let Some(at) = self.waiting.iter().position(|wish| wish.deadline_us <= now_us) {
            let id = self.waiting.remove(at).and_then(|wish| wish.id);
            self.replies.extend(id.map(|id| (id, Err(NOT_BEGUN.to_owned()))));
        }
        if let Some((wish, ..)) = self
            .under_way
            .as_mut()
            .filter(|(wish, ..)| wish.deadline_us <= now_us)
        {
            self.replies
                .extend(wish.id.take().map(|id| (id, Err(NOT_CONFIRMED.to_owned()))));
        }
    }

    fn reply(&mut self, wish: &Wish, changed: Changed) {
        self.replies.extend(wish.id.map(|id| (id, changed)));
    }
}
