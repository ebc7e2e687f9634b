//! Admission of peers: checks the protocol version, cluster, store id and incarnation in a handshake (P7). A
//! *store* is a node's persistent identity. Its *incarnation* is drawn when its data directory is formatted,
//! so a node that returns with a wiped disk, and has forgotten its votes, can be refused. The *cluster
//! version* says which features the nodes may use during a rolling upgrade. The *controller* is the shard
//! that manages the cluster.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{CLUSTER_VERSION_FIRST, CLUSTER_VERSION_MIN};
use quorate_storage::{Identity, Incarnation, StoreId};

use crate::Channel;
use crate::greeting::{Hello, Refusal, RefusalCode};
use crate::inquiry::UNFORMATTED;

/// The incarnation that each store id is bound to, as learned at first contact.
pub(crate) type Bindings = BTreeMap<StoreId, Incarnation>;

/// G4: refuses a peer whose cluster version is too old. The previous release also serves in such versions, for example while its
/// own upgrade is held, and would pass this release's entries on to nodes that apply them differently.
///
/// A store that has just joined has the first version too. It is admitted if `is_confirmed`: the controller has logged this
/// store's version.
pub(crate) fn check_in_force(
    own: Identity,
    peer: StoreId,
    version: u16,
    is_confirmed: bool,
) -> Result<(), Refusal> {
    if version >= CLUSTER_VERSION_MIN || version == CLUSTER_VERSION_FIRST && is_confirmed {
        return Ok(());
    }
    Err(Refusal {
        code: RefusalCode::Version,
        by: own,
        reason: format!(
            "store {peer} has cluster version {version}, and store {0} needs {CLUSTER_VERSION_MIN} or later: start all nodes \
             with the release of store {0}",
            own.store
        ),
    })
}

/// Checks the other side's hello. `spoken` is the range of protocol versions of this side, and `versions` that of the
/// other. `dialed` is the store that this side wanted to reach, if it dialed.
///
/// The most general checks come first, so that the refusal names the first thing to fix.
pub(crate) fn check(
    own: Identity,
    spoken: (u16, u16),
    bindings: &Bindings,
    dialed: Option<(StoreId, Channel)>,
    versions: (u16, u16),
    hello: &Hello,
) -> Result<(), Refusal> {
    let refuse = |code, reason| {
        Err(Refusal {
            code,
            by: own,
            reason,
        })
    };
    let (theirs, store) = (hello.identity, hello.identity.store);
    if versions.0 > spoken.1 || versions.1 < spoken.0 {
        let reason = format!(
            "no protocol version in common: store {} speaks {} to {}, store {store} speaks {} to {}",
            own.store, spoken.0, spoken.1, versions.0, versions.1
        );
        return refuse(RefusalCode::Version, reason);
    }
    if theirs.cluster != own.cluster {
        let reason = format!(
            "wrong cluster: store {} belongs to cluster {}, store {store} comes from cluster {}",
            own.store, own.cluster, theirs.cluster
        );
        return refuse(RefusalCode::Cluster, reason);
    }
    if store == own.store {
        let reason = format!(
            "store {store} is this store itself: an address leads back to it, or two nodes share an id"
        );
        return refuse(RefusalCode::Misdirected, reason);
    }
    if hello.target != own.store {
        let reason = format!(
            "wrong store: this is store {}, not store {}",
            own.store, hello.target
        );
        return refuse(RefusalCode::Misdirected, reason);
    }
    match dialed {
        Some((target, _)) if target != store => {
            let reason = format!("wrong store: the address of store {target} leads to store {store}");
            return refuse(RefusalCode::Misdirected, reason);
        }
        Some((_, channel)) if channel != hello.channel => {
            let reason = format!(
                "wrong channel: {channel:?} was asked for, {:?} answered",
                hello.channel
            );
            return refuse(RefusalCode::Misdirected, reason);
        }
        _ => {}
    }
    match bindings.get(&store) {
        Some(&known) if theirs.incarnation == UNFORMATTED => {
            let reason = format!(
                "store {store} is known here as incarnation {known} of cluster {}: it was formatted before, and a \
                 store never comes back under its old id",
                own.cluster
            );
            refuse(RefusalCode::Incarnation, reason)
        }
        Some(&known) if known != theirs.incarnation => {
            let reason = format!(
                "store {store} is known here as incarnation {known}, not {}: its data directory was wiped or \
                 replaced; a store never comes back under its old id",
                theirs.incarnation
            );
            refuse(RefusalCode::Incarnation, reason)
        }
        // A node that is not formatted yet may dial any store (see `inquiry`).
        _ if dialed.is_none() && store < own.store && theirs.incarnation != UNFORMATTED => {
            let reason = format!(
                "wrong direction: store {} dials store {store}, not the reverse",
                own.store
            );
            refuse(RefusalCode::Direction, reason)
        }
        _ => Ok(()),
    }
}

/// Whether this store must stop after being refused. It must if its cluster or incarnation was refused, unless the
/// other side is not the store that it should be: a wrong address must not stop a healthy node.
pub(crate) fn fatal(bindings: &Bindings, dialed: Option<StoreId>, refusal: &Refusal) -> bool {
    let identity = matches!(refusal.code, RefusalCode::Cluster | RefusalCode::Incarnation);
    let is_other_store = [Some(refusal.by.store), dialed]
        .into_iter()
        .flatten()
        .any(|store| {
            bindings
                .get(&store)
                .is_some_and(|&known| known != refusal.by.incarnation)
        });
    identity && !is_other_store
}

#[cfg(test)]
mod tests {
    use quorate_storage::ClusterId;

    use super::*;

    fn identity(cluster: u128, store: u64, incarnation: u128) -> Identity {
        Identity {
            cluster: ClusterId(cluster),
            store: StoreId(store),
            incarnation: Incarnation(incarnation),
        }
    }

    fn hello(identity: Identity, target: u64) -> Hello {
        Hello::bare(identity, 1, StoreId(target))
    }

    #[test]
    fn each_mistake_has_its_reason() {
        let own = identity(9, 2, 20);
        let bindings = Bindings::from([(StoreId(3), Incarnation(30))]);
        let raft = |store| Some((StoreId(store), Channel::Raft));
        let bulk = Some((StoreId(1), Channel::Bulk));
        let cases = [
            (None, (1, 1), hello(identity(9, 3, 30), 2), None),
            (None, (1, 7), hello(identity(9, 4, 40), 2), None),
            (raft(1), (1, 1), hello(identity(9, 1, 10), 2), None),
            (
                None,
                (3, 7),
                hello(identity(9, 3, 30), 2),
                Some((RefusalCode::Version, "speaks 3 to 7")),
            ),
            (
                None,
                (1, 1),
                hello(identity(8, 3, 30), 2),
                Some((RefusalCode::Cluster, "wrong cluster")),
            ),
            (
                None,
                (1, 1),
                hello(identity(9, 2, 20), 2),
                Some((RefusalCode::Misdirected, "itself")),
            ),
            (
                None,
                (1, 1),
                hello(identity(9, 3, 30), 1),
                Some((RefusalCode::Misdirected, "not store 1")),
            ),
            (
                None,
                (1, 1),
                hello(identity(9, 1, 10), 2),
                Some((RefusalCode::Direction, "wrong direction")),
            ),
            (
                raft(1),
                (1, 1),
                hello(identity(9, 3, 30), 2),
                Some((RefusalCode::Misdirected, "leads to store 3")),
            ),
            (
                bulk,
                (1, 1),
                hello(identity(9, 1, 10), 2),
                Some((RefusalCode::Misdirected, "wrong channel")),
            ),
            (
                None,
                (1, 1),
                hello(identity(9, 3, 31), 2),
                Some((RefusalCode::Incarnation, "wiped or replaced")),
            ),
            (None, (1, 1), hello(identity(9, 1, 0), 2), None),
            (
                None,
                (1, 1),
                hello(identity(9, 3, 0), 2),
                Some((RefusalCode::Incarnation, "formatted before")),
            ),
        ];
        for (dialed, versions, hello, expected) in cases {
            match (check(own, (1, 2), &bindings, dialed, versions, &hello), expected) {
                (Ok(()), None) => {}
                (Err(refusal), Some((code, words))) => {
                    assert!(
                        refusal.code == code && refusal.reason.contains(words),
                        "{refusal:?}"
                    );
                }
                (result, expected) => panic!("{result:?} instead of {expected:?} for {hello:?}"),
            }
        }
    }

    #[test]
    fn only_a_refused_identity_is_fatal_and_only_by_whom_we_know() {
        let bindings = Bindings::from([(StoreId(1), Incarnation(10))]);
        let refusal = |code, by| Refusal {
            code,
            by,
            reason: String::new(),
        };
        let known = identity(9, 1, 10);
        assert!(fatal(&bindings, None, &refusal(RefusalCode::Incarnation, known)));
        assert!(
            fatal(
                &bindings,
                None,
                &refusal(RefusalCode::Cluster, identity(8, 4, 40))
            ),
            "first contact"
        );
        assert!(!fatal(
            &bindings,
            None,
            &refusal(RefusalCode::Incarnation, identity(9, 1, 11))
        ));
        assert!(!fatal(
            &bindings,
            Some(StoreId(1)),
            &refusal(RefusalCode::Cluster, identity(8, 4, 40))
        ));
        assert!(!fatal(&bindings, None, &refusal(RefusalCode::Version, known)));
        assert!(!fatal(&bindings, None, &refusal(RefusalCode::Misdirected, known)));
    }
}
