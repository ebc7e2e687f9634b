//! Schedules password checks, and rate-limits guessing.
//!
//! Passwords are hashed one at a time. Hosts take turns, and a host pauses after a wrong password. Correct passwords
//! are cached, so that an application's further connections do not wait. An attacker could exploit the cache by
//! disconnecting whenever the answer is not immediate. So an attempt stays queued after its connection is gone, and a
//! host with too many queued attempts cannot log in at all.

use std::collections::{BTreeMap, HashMap, VecDeque};

use quorate_acl::{Digest, SlowHash};
use quorate_store::RequestId;

/// The most distinct login attempts that may wait, per host and in total.
const HOST_ATTEMPTS_MAX: usize = 64;
const ATTEMPTS_MAX: usize = 4096;
const PAUSE_US: u64 = 100_000;
const REMEMBERED_MAX: usize = 16_384;

/// A user's name and a password.
pub(crate) type Credentials = (Vec<u8>, Digest);
/// [`Credentials`] with the [salt](quorate_acl::Table::salt) of a user that came from another cluster.
pub(crate) type SaltedCredentials = (Vec<u8>, Digest, Option<u128>);

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    Known(SlowHash),
    Waits,
    TooMany,
}

#[derive(Default)]
struct Host {
    /// The queued credentials, each with the logins that wait for them.
    attempts: VecDeque<(SaltedCredentials, Vec<RequestId>)>,
    due_us: u64,
}

#[derive(Default)]
pub(crate) struct Logins {
    remembered: HashMap<SaltedCredentials, SlowHash>,
    hosts: BTreeMap<String, Host>,
    waiting: usize,
    /// The host whose first attempt is being hashed.
    busy: Option<String>,
}

impl Logins {
    pub(crate) fn arrive(
        &mut self,
        host: &str,
        credentials: SaltedCredentials,
        id: RequestId,
        now_us: u64,
    ) -> Arrival {
        let waiting = self.hosts.get(host).map_or(0, |host| host.attempts.len());
        if waiting >= HOST_ATTEMPTS_MAX || self.waiting >= ATTEMPTS_MAX {
            return Arrival::TooMany;
        }
        if let Some(hash) = self.remembered.get(&credentials) {
            return Arrival::Known(*hash);
        }
        let host = self.hosts.entry(host.to_owned()).or_insert_with(|| Host {
            due_us: now_us,
            ..Host::default()
        });
        match host.attempts.iter_mut().find(|(known, _)| *known == credentials) {
            Some((_, ids)) => ids.push(id),
            None => {
                host.attempts.push_back((credentials, vec![id]));
                self.waiting += 1;
            }
        }
        Arrival::Waits
    }

    /// The credentials to hash next, unless a hash is in progress or all hosts are pausing.
    pub(crate) fn next(&mut self, now_us: u64) -> Option<SaltedCredentials> {
        if self.busy.is_some() {
            return None;
        }
        self.hosts
            .retain(|_, host| !host.attempts.is_empty() || host.due_us > now_us);
        let (name, host) = self
            .hosts
            .iter()
            .filter(|(_, host)| host.due_us <= now_us)
            .min_by_key(|(_, host)| host.due_us)?;
        self.busy = Some(name.clone());
        host.attempts.front().map(|(credentials, _)| credentials.clone())
    }

    /// Completes the attempt that was being hashed. `accepts` gets the user's name, and says whether the hash is right.
    /// Returns the logins that waited.
    pub(crate) fn hashed(
        &mut self,
        hash: SlowHash,
        accepts: impl FnOnce(&[u8]) -> bool,
        now_us: u64,
    ) -> Option<Checked> {
        let name = self.busy.take()?;
        let host = self.hosts.get_mut(&name)?;
        let (credentials, ids) = host.attempts.pop_front()?;
        self.waiting -= 1;
        let is_right = accepts(&credentials.0);
        host.due_us = now_us + if is_right { 0 } else { PAUSE_US };
        if is_right {
            if self.remembered.len() >= REMEMBERED_MAX {
                self.remembered.clear();
            }
            self.remembered.insert(credentials.clone(), hash);
        }
        Some(Checked {
            host: name,
            user: credentials.0,
            is_right,
            ids,
        })
    }
}

/// The result of a password check.
pub(crate) struct Checked {
    pub(crate) host: String,
    pub(crate) user: Vec<u8>,
    pub(crate) is_right: bool,
    pub(crate) ids: Vec<RequestId>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: SlowHash = SlowHash([1; 32]);

    fn credentials(number: usize) -> SaltedCredentials {
        (b"app".to_vec(), Digest::of(&number.to_le_bytes()), None)
    }

    #[test]
    fn a_host_that_guesses_is_slowed_and_then_refused_and_others_are_not() {
        let mut logins = Logins::default();
        for number in 1..=HOST_ATTEMPTS_MAX {
            assert_eq!(
                logins.arrive("a", credentials(number), RequestId(0), 0),
                Arrival::Waits
            );
        }
        assert_eq!(logins.next(0), Some(credentials(1)));
        assert_eq!(logins.next(0), None, "one at a time");
        logins.hashed(HASH, |_| false, 0);
        assert_eq!(logins.next(PAUSE_US - 1), None);
        // A whole connection pool needs only one hash.
        for id in 0..1000 {
            assert_eq!(
                logins.arrive("b", credentials(0), RequestId(id), 1),
                Arrival::Waits
            );
        }
        assert_eq!(logins.next(PAUSE_US), Some(credentials(0)));
        assert_eq!(logins.hashed(HASH, |_| true, PAUSE_US).unwrap().ids.len(), 1000);
        assert_eq!(
            logins.arrive("a", credentials(0), RequestId(0), PAUSE_US),
            Arrival::Known(HASH)
        );
        assert_eq!(
            logins.arrive("a", credentials(99), RequestId(0), PAUSE_US),
            Arrival::Waits
        );
        assert_eq!(
            logins.arrive("a", credentials(0), RequestId(0), PAUSE_US),
            Arrival::TooMany
        );
        assert_eq!(logins.next(PAUSE_US), Some(credentials(2)));
    }
}
