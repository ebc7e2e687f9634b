//! Runs the `QUORATE` commands that are about this node and not about keys.

use quorate_raft::Role;
use quorate_resp::wire::RespValue;
use quorate_resp::{NodeCommand, QUORATE_SUBCOMMANDS};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{Applied, ReplicaStatus, UpgradeObstacles};

use crate::health::{Saturation, WaitingClient};

/// A parsed command.
pub(crate) enum Question {
    Compact,
    Digest(ShardId),
    FinishUpgrade,
    Status,
}

/// Parses a command. The error is the text of the error reply.
pub(crate) fn parse(command: &NodeCommand) -> Result<Question, String> {
    // The first argument is QUORATE itself.
    let args: Vec<&[u8]> = command.args.iter().skip(1).map(|arg| arg.as_ref()).collect();
    let (name, rest) = args
        .split_first()
        .map_or((&b""[..], &[][..]), |(name, rest)| (*name, rest));
    match (name.to_ascii_lowercase().as_slice(), rest) {
        (b"digest", [shard]) => {
            let shard = std::str::from_utf8(shard).ok().and_then(|text| text.parse().ok());
            Ok(Question::Digest(ShardId(
                shard.ok_or("ERR the shard is not a number")?,
            )))
        }
        (b"status", []) => Ok(Question::Status),
        (b"compact", []) => Ok(Question::Compact),
        (b"finishupgrade", []) => Ok(Question::FinishUpgrade),
        (b"compact" | b"digest" | b"finishupgrade" | b"status", _) => Err(format!(
            "ERR wrong number of arguments for 'quorate|{}' command",
            String::from_utf8_lossy(name).to_ascii_lowercase()
        )),
        _ => Err(format!(
            "ERR unknown subcommand '{}'. Try QUORATE HELP, or one of {}.",
            // Control characters could end the reply's line.
            String::from_utf8_lossy(name)
                .chars()
                .filter(|c| !c.is_control())
                .take(128)
                .collect::<String>(),
            QUORATE_SUBCOMMANDS
                .iter()
                .filter_map(|(usage, _)| usage.split(' ').next())
                .collect::<Vec<_>>()
                .join(", ")
        )),
    }
}

/// QUORATE DIGEST shard: applied index, applied term, digest of the content.
pub(crate) fn digest(shard: ShardId, found: Option<(Applied, u64)>) -> RespValue {
    match found {
        Some((applied, digest)) => RespValue::Array(vec![
            number(applied.index.0),
            number(applied.term.0),
            RespValue::text(format!("{digest:016x}")),
        ]),
        None => RespValue::Error(format!("ERR shard {shard} has no replica on this store")),
    }
}

/// QUORATE FINISHUPGRADE: the cluster version in force here. The controller's leader adds the stores that prevent a switch.
pub(crate) fn finish_upgrade(version: u16, obstacles: Option<UpgradeObstacles>) -> RespValue {
    let is_leader = obstacles.is_some();
    let UpgradeObstacles { older, absent } = obstacles.unwrap_or_default();
    let list = |stores: Vec<StoreId>| RespValue::Array(stores.iter().map(|store| number(store.0)).collect());
    map([
        ("cluster-version", number(version.into())),
        ("leads-controller", number(is_leader.into())),
        ("older", list(older)),
        ("absent", list(absent)),
    ])
}

/// QUORATE STATUS: one map for each replica of this store.
pub(crate) fn status(replicas: &[ReplicaStatus]) -> RespValue {
    RespValue::Array(replicas.iter().map(row).collect())
}

fn row(status: &ReplicaStatus) -> RespValue {
    let role = match status.role {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::PreCandidate => "pre-candidate",
    };
    let saturation = status
        .saturation
        .as_ref()
        .map(Saturation::from)
        .unwrap_or_default();
    let client = |client: WaitingClient| {
        map([
            ("store", number(client.store)),
            ("client", RespValue::text(client.client)),
            ("percent", number(client.percent)),
        ])
    };
    map([
        ("shard", number(status.shard.0)),
        ("replica", number(status.replica.0)),
        ("role", RespValue::text(role)),
        ("term", number(status.term.0)),
        (
            "leader",
            status.leader.map_or(RespValue::Null, |leader| number(leader.0)),
        ),
        ("commit", number(status.commit.0)),
        ("applied", number(status.applied.0)),
        ("last", number(status.last.0)),
        ("log-base", number(status.log_base.0)),
        ("log-bytes", number(status.log_bytes)),
        ("lease", RespValue::Bool(status.lease)),
        (
            "rebuild",
            status
                .rebuild
                .as_ref()
                .map_or(RespValue::Null, |rebuild| RespValue::text(rebuild.to_string())),
        ),
        ("catching-up", RespValue::Bool(status.catching_up)),
        ("held-ms", number(status.held_ms)),
        ("sweep-backlog-ms", number(status.sweep_backlog_ms)),
        ("saturated-ms", number(saturation.for_ms)),
        ("waiting-requests", number(saturation.requests)),
        ("waited-ms", number(saturation.waited_ms)),
        (
            "waiting-clients",
            RespValue::Array(saturation.clients.into_iter().map(client).collect()),
        ),
    ])
}

fn map<const N: usize>(fields: [(&'static str, RespValue); N]) -> RespValue {
    RespValue::Map(fields.map(|(name, value)| (RespValue::text(name), value)).into())
}

/// Redis's integers are signed. Ours stay far below their limit.
fn number(value: u64) -> RespValue {
    RespValue::Int(i64::try_from(value).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_controller::Controller;
    use quorate_raft::HardState;
    use quorate_storage::engine::{ModelDisk, ModelEngine};
    use quorate_storage::log::{Recovered, RecoveredShard};
    use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};
    use quorate_store::{Bootstrap, FIRST, RequestId, Store, StoreOptions, Times};

    use super::*;

    fn store() -> Store {
        let own = StoreId(1);
        let first = Bootstrap {
            cluster: ClusterId(1),
            stores: vec![own, StoreId(2)],
            shards: 2,
            replicas: 3,
            is_merged: false,
        };
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        first.write(&mut engine, own, &mut Controller::default()).unwrap();
        let shards = first.descriptors(own).into_iter().map(|descriptor| {
            let hard_state = HardState {
                term: FIRST.1,
                vote: None,
                commit: FIRST.0,
            };
            (
                descriptor.shard,
                RecoveredShard {
                    replica: Some(descriptor.replica),
                    hard_state,
                    base: FIRST,
                    ..RecoveredShard::default()
                },
            )
        });
        let recovered = Recovered {
            shards: shards.collect(),
            ..Recovered::default()
        };
        let identity = Identity {
            cluster: ClusterId(1),
            store: own,
            incarnation: Incarnation(1),
        };
        let parts = vec![(engine, recovered, Box::new(Controller::default()) as _)];
        Store::open(
            identity,
            1,
            StoreOptions::default(),
            (quorate_registry::MODELS, quorate_registry::SERVICES),
            parts,
            Times::default(),
        )
        .unwrap()
        .remove(0)
    }

    fn ask(args: &str) -> RespValue {
        let args = args
            .split(' ')
            .map(|arg| Bytes::copy_from_slice(arg.as_bytes()))
            .collect();
        match parse(&NodeCommand {
            id: RequestId(0),
            args,
        }) {
            Ok(Question::Compact) => unreachable!("it has no reply of its own"),
            Ok(Question::Digest(shard)) => digest(shard, store().digest_later(shard)().unwrap()),
            Ok(Question::FinishUpgrade) => finish_upgrade(store().version(), store().upgrade_obstacles()),
            Ok(Question::Status) => status(&store().status(Times::default())),
            Err(text) => RespValue::Error(text),
        }
    }

    #[test]
    fn status_has_a_row_for_each_replica() {
        let RespValue::Array(rows) = ask("quorate Status") else {
            panic!("not a list")
        };
        assert_eq!(rows.len(), 3, "the controller's shard is among them");
        let RespValue::Map(fields) = &rows[2] else {
            panic!("not a row")
        };
        assert_eq!(fields[0], (RespValue::text("shard"), RespValue::Int(2)));
        assert_eq!(fields[2], (RespValue::text("role"), RespValue::text("follower")));
        assert_eq!(fields[4], (RespValue::text("leader"), RespValue::Null));
    }

    #[test]
    fn digests_of_shards_with_equal_content_are_equal() {
        let (one, two) = (ask("QUORATE DIGEST 1"), ask("QUORATE digest 2"));
        assert_eq!(one, two);
        let RespValue::Array(parts) = one else {
            panic!("not a list")
        };
        assert_eq!(parts[..2], [RespValue::Int(1), RespValue::Int(1)]);
        assert_ne!(
            ask("QUORATE DIGEST 0"),
            two,
            "the controller's shard holds the bootstrap record"
        );
    }

    #[test]
    fn what_is_wrong_with_a_command_is_said_in_one_line() {
        for (args, why) in [
            ("QUORATE", "unknown subcommand ''"),
            ("QUORATE WHAT\r\n1", "unknown subcommand 'WHAT1'"),
            ("QUORATE DIGEST", "wrong number of arguments for 'quorate|digest'"),
            (
                "QUORATE STATUS now",
                "wrong number of arguments for 'quorate|status'",
            ),
            ("QUORATE COMPACT 1", "wrong number of arguments"),
            ("QUORATE FINISHUPGRADE 12", "wrong number of arguments"),
            ("QUORATE DIGEST one", "not a number"),
            ("QUORATE DIGEST -1", "not a number"),
            ("QUORATE DIGEST 7", "shard 7 has no replica on this store"),
        ] {
            let RespValue::Error(text) = ask(args) else {
                panic!("{args} is answered")
            };
            assert!(
                text.starts_with("ERR ") && text.contains(why) && !text.contains('\n'),
                "{args}: {text}"
            );
        }
    }
}
