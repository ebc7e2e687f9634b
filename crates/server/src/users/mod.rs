//! The node's part of logins and `ACL` commands. Password hashes are slow by design, so they run on another thread.
//!
//! | file | duty |
//! | --- | --- |
//! | `logins` | schedules and rate-limits password checks |
//! | `changes` | the effective table of users, and changes on their way to the controller |
//! | `refusals` | `ACL LOG` |

pub(crate) mod changes;
pub(crate) mod logins;
pub(crate) mod refusals;

use std::io;
use std::sync::Arc;

use quorate_acl::{SlowHash, Table};
use quorate_resp::Refusal;
use quorate_store::{ClientOutcome, Input, RequestId, Times};

use self::changes::{ChangeRequest, Changed, Changes};

use self::logins::{Arrival, Checked, Logins, SaltedCredentials};
use self::refusals::Refusals;
use crate::pool::{Inbox, Pool};
use crate::status::Counters;
use crate::{AUDIT, should_log};

enum Hashed {
    Login(SlowHash),
    Change(ChangeRequest),
}

/// A worker's users. Logins and changes both have their passwords hashed on its `passwords` thread, one at a time.
pub(crate) struct Users {
    /// The cluster's id, which salts the hashes.
    cluster: u128,
    hasher: Pool<Hashed>,
    hashed: Arc<Inbox<Hashed>>,
    logins: Logins,
    changes: Changes,
    refusals: Refusals,
}

impl Users {
    /// `wake` is called when there is something for [`Users::take_hashes`].
    pub(crate) fn spawn(
        changes: Changes,
        cluster: u128,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<Self> {
        Ok(Self {
            cluster,
            hasher: Pool::single("passwords")?,
            hashed: Inbox::new(wake),
            logins: Logins::default(),
            changes,
            refusals: Refusals::default(),
        })
    }

    /// The number of the last change that is in force here.
    pub(crate) fn last_change(&self) -> u64 {
        self.changes.number()
    }

    /// See [`Changes::adopt`].
    pub(crate) fn adopt(&mut self, users: &quorate_proto::Users) -> Option<Arc<Table>> {
        self.changes.adopt(users)
    }

    pub(crate) fn begin_login(
        &mut self,
        id: RequestId,
        host: &str,
        credentials: SaltedCredentials,
        now_us: u64,
        counters: &mut Counters,
    ) -> Arrival {
        let arrival = self.logins.arrive(host, credentials, id, now_us);
        match arrival {
            Arrival::Known(_) => {}
            Arrival::Waits => self.hash_next_login(now_us),
            Arrival::TooMany => {
                counters.logins_throttled += 1;
                let times = counters.logins_throttled;
                if should_log(times) {
                    tracing::warn!(target: AUDIT, host, times, "too many logins are queued, so further ones are refused; check this host for wrong passwords");
                }
            }
        }
        arrival
    }

    fn hash_next_login(&mut self, now_us: u64) {
        if let Some((user, password, salt)) = self.logins.next(now_us) {
            let salt = salt.unwrap_or(self.cluster);
            self.hash(move || Hashed::Login(SlowHash::of(salt, &user, password)));
        }
    }

    pub(crate) fn begin_change(&self, mut request: ChangeRequest) {
        let cluster = self.cluster;
        self.hash(move || {
            if let Some(rules) = request.change.rules_mut() {
                let salt = rules.salt.unwrap_or(cluster);
                rules.hash(|user, password| SlowHash::of(salt, user, password));
            }
            Hashed::Change(request)
        });
    }

    fn hash(&self, task: impl FnOnce() -> Hashed + Send + 'static) {
        let submitted = self.hasher.submit(&self.hashed, [|_: &mut ()| task()]);
        submitted.expect("the pool's thread is running");
    }

    /// Takes the finished hashes, if any. Returns the checked logins; changes are queued for [`Users::next_change`].
    pub(crate) fn take_hashes(&mut self, times: Times) -> Option<Vec<(SlowHash, Checked)>> {
        let all = Some(self.hashed.take()).filter(|all| !all.is_empty())?;
        let mut logins = Vec::new();
        for hashed in all {
            match hashed {
                Hashed::Change(request) => self.changes.push(request),
                Hashed::Login(hash) => {
                    let users = self.changes.table();
                    let accepts = |name: &[u8]| {
                        users
                            .get(name)
                            .is_some_and(|user| user.accepts(hash, times.wall_ms))
                    };
                    let checked = self.logins.hashed(hash, accepts, times.mono_us);
                    logins.extend(checked.map(|checked| (hash, checked)));
                }
            }
        }
        self.hash_next_login(times.mono_us);
        Some(logins)
    }

    /// See [`Changes::next`].
    pub(crate) fn next_change(
        &mut self,
        wall_ms: u64,
        is_served: impl FnMut(RequestId) -> bool,
    ) -> Option<Input> {
        self.changes.next(wall_ms, is_served)
    }

    pub(crate) fn change_ended(&mut self, outcome: &ClientOutcome, now_us: u64) {
        self.changes.ended(outcome, now_us);
    }

    /// The commands whose changes have ended.
    pub(crate) fn take_changed(&mut self) -> Vec<(RequestId, Changed)> {
        std::mem::take(&mut self.changes.replies)
    }

    pub(crate) fn note_refusal(
        &mut self,
        refusal: Refusal,
        client: &str,
        wall_ms: u64,
        counters: &mut Counters,
    ) {
        let is_login = refusal.reason == "auth";
        // An unknown name is not logged, because it may be a password typed into the wrong field.
        let user = self.changes.table().get(&refusal.user);
        let user = String::from_utf8_lossy(user.map_or(b"(unknown)", |user| user.name()));
        let times = self.refusals.add(refusal, wall_ms);
        counters.commands_denied += u64::from(!is_login);
        counters.logins_failed += u64::from(is_login);
        if is_login && should_log(times) {
            tracing::warn!(target: AUDIT, user = &*user, client, times, "login failed");
        }
    }

    pub(crate) fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    pub(crate) fn forget_refusals(&mut self) {
        self.refusals = Refusals::default();
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        self.hash_next_login(now_us);
        self.changes.expire(now_us);
    }
}
