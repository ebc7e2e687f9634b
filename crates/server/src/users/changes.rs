//! This worker's table of ACL users, and changes to it that are on their way to the *controller*: the Raft group that
//! manages the cluster, and replicates the users.
//!
//! Changes use optimistic concurrency. The node applies a change to its own table and proposes the result under the
//! next change number. If another node has taken that number, the change is applied again to that node's table.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_acl::{Change, ChangeError, DEFAULT, Rules, SlowHash, Table};
use quorate_api::{Failed, Fault};
use quorate_proto::{Answer, Users};
use quorate_store::{ClientOutcome, Input, RequestId};

use crate::AUDIT;
use crate::config::ServerConfig;

/// The request id of the change in progress. No connection uses it.
pub(crate) const UNDER_WAY: RequestId = RequestId::DRIVER_MAX;

/// A requested change of the users.
pub(crate) struct ChangeRequest {
    pub(crate) change: Change,
    /// The command that waits. `None` for the node's settings, and after the deadline.
    pub(crate) id: Option<RequestId>,
    pub(crate) deadline_us: u64,
    /// Who requested the change, for the audit log.
    pub(crate) by: String,
}

/// How many of the users named in a change already existed, or why it has not come into force.
pub(crate) type Changed = Result<usize, Unchanged>;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Unchanged {
    #[error(transparent)]
    Refused(ChangeError),
    #[error("NOTAPPLIED the connection has ended; the users were not changed")]
    Abandoned,
    #[error("NOTAPPLIED the controller does not answer; the users were not changed")]
    NotBegun,
    #[error(
        "UNKNOWN the controller or most stores do not answer; the users may or may not have changed, and nodes that are cut \
         off may still serve by the old ones"
    )]
    NotConfirmed,
}

impl From<Unchanged> for Failed {
    fn from(unchanged: Unchanged) -> Self {
        match &unchanged {
            Unchanged::Refused(error) => Fault::Refused.because(error.reason()),
            Unchanged::Abandoned | Unchanged::NotBegun => Fault::Unavailable.because(unchanged.to_string()),
            Unchanged::NotConfirmed => Fault::Unknown.because(unchanged.to_string()),
        }
    }
}

#[derive(Default)]
pub(crate) struct Changes {
    /// The cluster's users, overlaid with this node's `requirepass` until the cluster has adopted it.
    table: Arc<Table>,
    number: u64,
    /// The `requirepass` setting as a change, and the password's hash.
    setting: Option<(Change, SlowHash)>,
    waiting: VecDeque<ChangeRequest>,
    /// The change in progress, with its number, the resulting table, and its reply.
    under_way: Option<(ChangeRequest, u64, Table, usize)>,
    /// A change number that another node has won. Nothing is proposed until that change has arrived.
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
            // `>` adds a password. Its text is left out, because `rules` fills in the hash.
            let change = Change::Setting(rules("on resetpass >"));
            let reset = config
                .reset_default_user
                .then(|| Change::Set(rules("reset on ~* &* +@all >")));
            let request = |change| ChangeRequest {
                change,
                id: None,
                deadline_us: u64::MAX,
                by: "the node's settings".to_owned(),
            };
            waiting.extend([change.clone()].into_iter().chain(reset).map(request));
            setting = Some((change, hash));
        }
        Self {
            setting,
            waiting,
            ..Self::default()
        }
    }

    /// A copy for another worker. Only the original proposes this node's settings to the cluster.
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

    /// Adopts the store's users, and returns the effective table. `None` if they cannot be decoded.
    pub(crate) fn adopt(&mut self, users: &Users) -> Option<Arc<Table>> {
        let mut table = self.table.decode_next(&users.table)?;
        if let Some((change, hash)) = &self.setting {
            match table.changed(change, 0, 0) {
                Ok(with_it) if with_it != table => table = with_it,
                _ => {
                    if !table.default_user().accepts(*hash, 0) || table.default_user().is_open() {
                        tracing::warn!(
                            "requirepass does nothing: the default user was changed after the cluster adopted this \
                             password; remove the setting or give a new password"
                        );
                    }
                    self.setting = None;
                }
            }
        }
        // etcd's front end recognizes a change by the address of the table.
        if self.number != users.edition.change || *self.table != table {
            (self.table, self.number) = (Arc::new(table), users.edition.change);
        }
        Some(Arc::clone(&self.table))
    }

    /// Queues a change whose passwords have been hashed.
    pub(crate) fn push(&mut self, request: ChangeRequest) {
        self.waiting.push_back(request);
    }

    /// The next change to hand to the store, if any. `is_served` says whether a command's connection is still open: it
    /// may have been closed because its user lost access.
    pub(crate) fn next(
        &mut self,
        wall_ms: u64,
        mut is_served: impl FnMut(RequestId) -> bool,
    ) -> Option<Input> {
        while self.under_way.is_none() && self.number >= self.taken {
            let request = self.waiting.pop_front()?;
            if matches!(request.change, Change::Setting(_)) && self.setting.is_none() {
                continue;
            }
            if request.id.is_some_and(|id| !is_served(id)) {
                self.reply(&request, Err(Unchanged::Abandoned));
                continue;
            }
            let change = self.number + 1;
            match self.table.changed(&request.change, change, wall_ms) {
                Err(error) => self.reply(&request, Err(Unchanged::Refused(error))),
                // Only this no-op is skipped. Any other may be the retry of a change that has not reached all nodes
                // yet.
                Ok(table) if self.number == 0 && table == Table::default() => self.reply(&request, Ok(0)),
                Ok(mut table) => {
                    table.date_rules(&self.table, wall_ms);
                    let mut names: Vec<_> = request
                        .change
                        .names()
                        .iter()
                        .filter(|name| self.table.get(name).is_some())
                        .collect();
                    names.sort_unstable();
                    names.dedup();
                    let (found, bytes) = (names.len(), table.encode().into());
                    self.under_way = Some((request, change, table, found));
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

    /// Handles the store's outcome for the change in progress.
    pub(crate) fn ended(&mut self, outcome: &ClientOutcome, now_us: u64) {
        let Some((request, change, table, found)) = self.under_way.take() else {
            return;
        };
        // Another node has taken this change number.
        if *outcome == ClientOutcome::Done(Answer::Nil) {
            self.taken = change;
            if now_us < request.deadline_us || request.id.is_some() {
                self.waiting.push_front(request);
            }
            return;
        }
        for name in request.change.names() {
            let (by, user) = (&request.by, String::from_utf8_lossy(name));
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
            &request,
            if is_in_force {
                Ok(found)
            } else {
                Err(Unchanged::NotConfirmed)
            },
        );
    }

    /// Fails the commands whose deadline has passed.
    pub(crate) fn expire(&mut self, now_us: u64) {
        while let Some(at) = self
            .waiting
            .iter()
            .position(|request| request.deadline_us <= now_us)
        {
            let id = self.waiting.remove(at).and_then(|request| request.id);
            self.replies.extend(id.map(|id| (id, Err(Unchanged::NotBegun))));
        }
        if let Some((request, ..)) = self
            .under_way
            .as_mut()
            .filter(|(request, ..)| request.deadline_us <= now_us)
        {
            self.replies
                .extend(request.id.take().map(|id| (id, Err(Unchanged::NotConfirmed))));
        }
    }

    fn reply(&mut self, request: &ChangeRequest, changed: Changed) {
        self.replies.extend(request.id.map(|id| (id, changed)));
    }
}
