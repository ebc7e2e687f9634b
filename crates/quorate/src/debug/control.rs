//! For `quorate debug`: describes two kinds of Raft log entries as text. These are membership changes, and the
//! commands of the *controller*, the Raft group that manages the cluster.

use quorate_proto::{ControlCommand, CopyReport, PlacementCommand, Service, StoreRecord, decode_membership};
use quorate_raft::{ConfChange, ConfChangeKind};
use quorate_server::offline::StoreId;

use crate::ctl::table::{counted, list};

/// Describes a membership change. Its steps name replica ids; only the entry that requests a change also names their
/// stores.
pub(super) fn conf_change(change: &ConfChange) -> String {
    if change.changes.is_empty() {
        return "the joint configuration ends".to_owned();
    }
    let steps = change.changes.iter().map(|step| match step.kind {
        ConfChangeKind::AddVoter => format!("replica {} becomes a voter", step.replica),
        ConfChangeKind::AddLearner => format!("replica {} becomes a learner", step.replica),
        ConfChangeKind::Remove => format!("replica {} is removed", step.replica),
        ConfChangeKind::Update => match decode_membership(&change.context) {
            Ok(membership) => {
                let wanted = membership.wanted.iter();
                let wanted = wanted.map(|(replica, store)| format!("replica {replica} on store {store}"));
                format!("the voters are to be {}", Vec::from_iter(wanted).join(", "))
            }
            Err(error) => format!("unreadable: {error}"),
        },
    });
    Vec::from_iter(steps).join(", ")
}

pub(super) fn command(of: &ControlCommand) -> String {
    match of {
        ControlCommand::Bootstrap(first) => format!(
            "the cluster begins on stores {}, with {} of {}",
            stores(&first.stores),
            counted(first.shards.into(), "shard", "shards"),
            counted(first.replicas.into(), "replica", "replicas")
        ),
        ControlCommand::AllocateIds { count } => format!("{count} ids are given out"),
        ControlCommand::NameSplit { shard, count, .. } => {
            format!("{count} ids are given out for a split of shard {shard}")
        }
        ControlCommand::Register(record) => {
            format!("store {} registers at {}", record.store, address(record))
        }
        ControlCommand::Admit(record) => format!("a new store at {} asks for an id", address(record)),
        ControlCommand::SetStore { store, service } => match service {
            Service::Active => format!("undrain {store}"),
            Service::Draining => format!("drain {store}"),
            Service::Removed => format!("remove {store}"),
        },
        ControlCommand::ReserveTimestamps { above, .. } => format!("timestamps above {above} are reserved"),
        ControlCommand::Recover { lost, shards } => {
            format!(
                "recover --lost {}, for {}",
                stores(lost),
                counted(shards.len(), "shard", "shards")
            )
        }
        ControlCommand::RaiseTimestamps { above } => format!("timestamps are raised above {above}"),
        ControlCommand::Copied(CopyReport::ArchiveBegun) => "an archive is begun".to_owned(),
        ControlCommand::Copied(CopyReport::Archived(time_ms)) => {
            format!("the archive has reached {time_ms} ms")
        }
        ControlCommand::Copied(CopyReport::ArchiveEnded) => "the archive is forgotten".to_owned(),
        ControlCommand::TrackArchive(report) => format!("{report:?}"),
        ControlCommand::ForgetArchive(destination) => {
            format!("the archive {} is forgotten", destination.escape_ascii())
        }
        ControlCommand::Copied(CopyReport::BackedUp) => "a backup is finished".to_owned(),
        ControlCommand::SetRemovedBorders(slots) => {
            format!("the scheduler removes the borders at slots {slots:?}")
        }
        ControlCommand::SetAtomic { is_on, is_default } => {
            let state = if *is_on { "on" } else { "off" };
            format!(
                "atomic is {state}{}",
                if *is_default { " by default" } else { "" }
            )
        }
        ControlCommand::MakeKeySpace { space, stores: on } => {
            format!("the key space {space} is wanted, on stores {}", stores(on))
        }
        ControlCommand::RecordKeySpace(first) => {
            format!("the key space {} begins with shard {}", first.space, first.shard)
        }
        ControlCommand::Switch { version } => format!("the cluster switches to version {version}"),
        ControlCommand::Place(command) => placement(command),
        ControlCommand::SafePoint(command) => format!("safe point: {command:?}"),
        ControlCommand::SetUsers { change, .. } => format!("change {change} of the users"),
    }
}

/// Formats a placement command as the arguments of `ctl`.
fn placement(of: &PlacementCommand) -> String {
    match of {
        PlacementCommand::Join(groups) => {
            let groups = groups
                .iter()
                .map(|(group, of)| format!(" {}={}", group.0, stores(of)));
            format!("join{}", String::from_iter(groups))
        }
        PlacementCommand::Leave(groups) => {
            format!(
                "leave{}",
                String::from_iter(groups.iter().map(|group| format!(" {}", group.0)))
            )
        }
        PlacementCommand::Move { shard, group } => format!("move {shard} {}", group.0),
        PlacementCommand::Regroup { group, add, remove } => {
            let parts = [("add", add), ("remove", remove)]
                .into_iter()
                .filter(|(_, of)| !of.is_empty());
            let parts =
                parts.map(|(verb, of)| format!("group {verb} {} {}", group.0, stores(of).replace(',', " ")));
            Vec::from_iter(parts).join("; ")
        }
        PlacementCommand::Rebalance => "rebalance".to_owned(),
        PlacementCommand::Merge { shard, span } => format!("a merge has made shard {shard} with {span}"),
        PlacementCommand::Split {
            parent,
            child,
            border,
        } if border.key_space().is_some() => {
            format!("shard {parent} from {border} on has become shard {child}")
        }
        PlacementCommand::Split {
            parent,
            child,
            border,
        } => {
            let slot = border.slot();
            format!("the slots of shard {parent} from {slot} on have become shard {child}")
        }
    }
}

fn stores<'a>(ids: impl IntoIterator<Item = &'a StoreId>) -> String {
    list(&ids.into_iter().map(|store| store.0).collect())
}

fn address(record: &StoreRecord) -> String {
    record.client.escape_ascii().to_string()
}
