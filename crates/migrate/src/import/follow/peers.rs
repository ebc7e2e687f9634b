//! During `import --follow` (the *follower*), detects a failover in the source Redis that the replicated master has missed.
//!
//! A master whose replica is promoted goes on calling itself a master: for seconds under Sentinel, and for good after a
//! `REPLICAOF NO ONE`. It also stops listing that replica. So the follower remembers every server of the source that it has
//! heard of, and asks them all before the cutover.
//!
//! It does not switch to a second master by itself, because that may just be a replica that someone has detached for a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_client::Endpoint;
use serde::{Deserialize, Serialize};

use super::source::{self, Master};
use crate::link::{databases, field};
use crate::redis::Server;

/// The source's writers wait for these answers, and some replicas have addresses that cannot be reached from here.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The most servers that are asked concurrently, each on its own thread.
const ASKED_AT_ONCE: usize = 64;

/// The servers that have been masters or replicas of the source since the import began.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Peers {
    roles: BTreeMap<String, Role>,
    /// The replication ids that the operator has given up, by naming a server that has forked from them.
    abandoned: BTreeSet<String>,
}

/// What a server was when it last answered.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Role {
    /// The master of a followed history. If it is gone and the follower has a master, it has been replaced in a failover.
    Master,
    Other,
}

/// What each server says of itself, or why it could not be asked.
#[derive(Default)]
pub(super) struct Answers(BTreeMap<String, Result<Answer, String>>);

struct Answer {
    server: Master,
    /// The server that it replicates. `None` for a master.
    upstream: Option<String>,
    /// The replicas that are evidently still connected to it.
    attached: Vec<String>,
    has_keys: bool,
    /// Its clock at the server's offset. Redis before 6.2 does not tell.
    time_ms: Option<i64>,
}

/// Why the source may have writes that the followed masters lack.
#[derive(PartialEq, Debug)]
pub(super) enum Concern {
    /// The server at this address is a master with a history of its own.
    SecondMaster(String),
    /// This server has left its master and cannot be asked, so it may have been promoted.
    Silent { addr: String, why: String },
}

impl Peers {
    /// Records the followed servers, and the replicas that they have listed.
    pub(super) fn remember(&mut self, followed: &[Master]) {
        for master in followed {
            for addr in master.replicas.iter().chain([&master.addr]) {
                self.roles.entry(addr.clone()).or_insert(Role::Other);
            }
            if master.process.is_some() {
                self.roles.insert(master.addr.clone(), Role::Master);
            }
        }
    }

    /// Records that the operator prefers this server to the master from which it has forked.
    pub(super) fn prefer(&mut self, chosen: &Master) {
        self.abandoned
            .extend(chosen.forked_from.iter().map(|(id, _)| id.clone()));
    }

    /// Asks the known servers, and those that they lead to, except the `ignored` ones.
    pub(super) fn ask(&self, url: &Endpoint, followed: &[Master], ignored: &[String]) -> Answers {
        let mut answers = Answers::default();
        loop {
            let mut wanted = answers.leads(followed);
            wanted.extend(self.roles.keys().cloned());
            wanted.retain(|addr| !answers.0.contains_key(addr) && !ignored.contains(addr));
            if wanted.is_empty() {
                return answers;
            }
            std::thread::scope(|scope| {
                let start = |addr: String| (addr.clone(), scope.spawn(move || Answer::of(url, &addr)));
                for (addr, thread) in Vec::from_iter(wanted.into_iter().take(ASKED_AT_ONCE).map(start)) {
                    let answer = thread
                        .join()
                        .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                    answers.0.insert(addr, answer);
                }
            });
        }
    }

    /// Records the servers that were asked, and returns the gravest concern about them.
    pub(super) fn judge(&mut self, answers: &Answers, followed: &[Master]) -> Option<Concern> {
        let (mut second_master, mut silent) = (None, None);
        for (addr, answer) in &answers.0 {
            let role = self.roles.entry(addr.clone()).or_insert(Role::Other);
            match answer {
                // What happens to the followed servers themselves shows in their streams.
                _ if answers.is_followed(addr, followed) => {}
                // A replica's history is that of its master, which is asked too.
                Ok(answer) if answer.upstream.is_some() => *role = Role::Other,
                Ok(answer) if answer.is_of(followed) || self.abandoned.contains(&answer.server.id) => {
                    *role = Role::Master;
                }
                Ok(answer) if answers.has_own_writes(answer, followed) => {
                    *role = Role::Other;
                    second_master.get_or_insert_with(|| Concern::SecondMaster(addr.clone()));
                }
                Ok(_) => {}
                Err(_) if *role == Role::Master || answers.is_attached(addr, followed) => {}
                Err(why) => {
                    silent.get_or_insert_with(|| Concern::Silent {
                        addr: addr.clone(),
                        why: why.clone(),
                    });
                }
            }
        }
        second_master.or(silent)
    }
}

impl Answers {
    /// The end of each followed stream at its master, and a time that all those masters' clocks had reached by then.
    pub(super) fn ends(&self, followed: &[Master]) -> Option<(Vec<Master>, i64)> {
        let end = |master: &Master| {
            let mut answered = self.0.values().flatten();
            let top = answered.find(|answer| answer.upstream.is_none() && answer.server.id == master.id)?;
            Some((top.server.clone(), top.time_ms?))
        };
        let (ends, times): (Vec<_>, Vec<_>) = followed.iter().map(end).collect::<Option<_>>()?;
        Some((ends, times.into_iter().min()?))
    }

    fn get(&self, addr: &str) -> Option<&Answer> {
        self.0.get(addr)?.as_ref().ok()
    }

    /// The answers of the servers that have a followed history.
    fn of_history<'a>(&'a self, followed: &'a [Master]) -> impl Iterator<Item = &'a Answer> {
        let answered = self.0.values().flatten();
        answered.filter(|answer| answer.is_of(followed))
    }

    /// Whether a followed server has this address, or is the same process under another one.
    fn is_followed(&self, addr: &str, followed: &[Master]) -> bool {
        let process = |addr: &str| self.get(addr)?.server.process.as_ref();
        followed.iter().any(|master| {
            master.addr == addr || process(addr).is_some() && process(addr) == process(&master.addr)
        })
    }

    fn is_attached(&self, addr: &str, followed: &[Master]) -> bool {
        self.of_history(followed)
            .any(|answer| answer.attached.iter().any(|replica| replica == addr))
    }

    /// The addresses that these answers make known.
    fn leads(&self, followed: &[Master]) -> BTreeSet<String> {
        let mut leads = BTreeSet::new();
        for master in followed {
            let mut next = Some(&master.addr);
            while let Some(addr) = next.filter(|addr| leads.insert((*addr).clone())) {
                next = self.get(addr).and_then(|answer| answer.upstream.as_ref());
            }
        }
        for (addr, answer) in &self.0 {
            match answer {
                Ok(answer) if answer.is_of(followed) => leads.extend(answer.server.replicas.iter().cloned()),
                // An attached replica may know its master under an address that cannot be reached from here.
                Ok(answer) if !self.is_attached(addr, followed) => leads.extend(answer.upstream.clone()),
                _ => {}
            }
        }
        leads
    }

    /// Whether a master with another replication id may have taken writes since it parted from the followed history. Its
    /// pings and published messages count as writes, because offsets do not tell them apart.
    fn has_own_writes(&self, other: &Answer, followed: &[Master]) -> bool {
        let forks = || {
            self.of_history(followed)
                .filter_map(|answer| answer.server.forked_from.as_ref())
        };
        let is_shared = |id: &String| {
            followed.iter().any(|master| master.id == *id) || forks().any(|(earlier, _)| earlier == id)
        };
        let as_predecessor = forks().find(|(id, _)| *id == other.server.id);
        let as_successor = other.server.forked_from.as_ref().filter(|(id, _)| is_shared(id));
        match as_predecessor.or(as_successor) {
            Some((_, first_own)) => other.server.offset >= *first_own,
            // A master forgets its origin when it frees its backlog, restarts, or is promoted again.
            None => other.has_keys || other.server.offset > 0,
        }
    }
}

impl Answer {
    fn of(url: &Endpoint, addr: &str) -> Result<Self, String> {
        let server = Server::open_member_within(url, addr, TIMEOUT).map_err(|failure| failure.message)?;
        Ok(Self {
            server: Master::of(&server),
            upstream: source::upstream(&server),
            attached: source::replicas(&server)
                .filter_map(|(addr, is_responsive)| is_responsive.then_some(addr))
                .collect(),
            has_keys: !databases(&server.info).is_empty(),
            time_ms: field(&server.info, "server_time_usec")
                .parse()
                .ok()
                .map(|us: i64| us / 1000),
        })
    }

    fn is_of(&self, followed: &[Master]) -> bool {
        followed.iter().any(|master| master.id == self.server.id)
    }
}

impl fmt::Display for Concern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SecondMaster(addr) => write!(
                f,
                "{addr} is a master too, and may have writes that the followed one lacks (restart the import with its \
                 URL if the applications use it, and otherwise with --ignore-server {addr})"
            ),
            Self::Silent { addr, why } => write!(
                f,
                "{addr} is no longer attached to the source and may have been promoted, but cannot be asked: {why} (if \
                 it is gone for good, --ignore-server {addr} skips it)"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A master at the address `addr`. `fork` is the history that it has left, and its own first offset.
    fn master(addr: &str, id: &str, offset: u64, fork: Option<(&str, u64)>) -> Answer {
        Answer {
            server: Master {
                addr: addr.to_owned(),
                id: id.to_owned(),
                offset,
                process: Some(addr.to_owned()),
                forked_from: fork.map(|(id, offset)| (id.to_owned(), offset)),
                ..Master::default()
            },
            upstream: None,
            attached: Vec::new(),
            has_keys: offset > 0,
            time_ms: None,
        }
    }

    /// Judges the server `peer` while `main` is followed, which has forked from the history `old` after offset 50.
    fn judge(peers: &mut Peers, peer: Result<Answer, String>, is_attached: bool) -> Option<Concern> {
        let mut main = master("main", "now", 100, Some(("old", 51)));
        main.attached.extend(is_attached.then(|| "peer".to_owned()));
        let followed = [main.server.clone()];
        let answers = Answers([("main".to_owned(), Ok(main)), ("peer".to_owned(), peer)].into());
        peers.judge(&answers, &followed)
    }

    #[test]
    fn another_master_is_a_concern_only_if_it_may_have_taken_writes() {
        for (id, offset, fork, is_concern) in [
            ("promoted", 90, Some(("now", 91)), false),
            ("promoted", 91, Some(("now", 91)), true),
            ("sibling", 40, Some(("old", 41)), false),
            ("sibling", 41, Some(("old", 41)), true),
            ("old", 50, None, false),
            ("old", 51, None, true),
            ("promoted twice", 120, Some(("unseen", 121)), true),
            ("forgetful", 120, None, true),
            ("emptied", 0, None, false),
        ] {
            let concern = judge(&mut Peers::default(), Ok(master("peer", id, offset, fork)), false);
            let expected = is_concern.then(|| Concern::SecondMaster("peer".to_owned()));
            assert_eq!(concern, expected, "{id} at {offset}");
        }
    }

    #[test]
    fn a_silent_server_is_a_concern_unless_it_is_attached_or_was_replaced() {
        let silent = || Err("no answer".to_owned());
        let mut peers = Peers::default();
        assert_eq!(judge(&mut peers, silent(), true), None);
        assert!(matches!(
            judge(&mut peers, silent(), false),
            Some(Concern::Silent { .. })
        ));

        peers.remember(&[master("peer", "old", 50, None).server]);
        assert_eq!(judge(&mut peers, silent(), false), None);
        // The former master returns, takes a write, and is lost again.
        assert!(judge(&mut peers, Ok(master("peer", "old", 60, None)), false).is_some());
        assert!(matches!(
            judge(&mut peers, silent(), false),
            Some(Concern::Silent { .. })
        ));
    }

    #[test]
    fn a_replica_that_has_left_leads_to_its_new_master() {
        let main = master("main", "now", 100, None);
        let followed = [main.server.clone()];
        let mut replica = master("replica", "new", 120, Some(("now", 91)));
        replica.upstream = Some("unheard".to_owned());
        let answers = Answers([("main".to_owned(), Ok(main)), ("replica".to_owned(), Ok(replica))].into());
        assert!(answers.leads(&followed).contains("unheard"));
    }
}
