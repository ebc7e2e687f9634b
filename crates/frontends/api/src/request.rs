//! Typed requests, for HTTP and gRPC. Each needs the same permission, and writes the same audit line, as the equivalent
//! `QUORATE` command.
//!
//! A request is checked by `authorize`, and then `prepare` turns it into a request to the store. Most go to the
//! *controller*, the Raft group that manages the cluster. It assigns shards to groups of stores (the *placement*), and
//! a *config* is a numbered version of that assignment.

use std::collections::BTreeSet;

use quorate_acl::{Space, User};
use quorate_model_etcd::Name;
use quorate_proto::{
    BackupStep, ControlCommand, ControlQuery, Feature, ForwardBody, KeySpace, Manage, Op, PlacementCommand,
    Query, SafePointCommand, Service, ShardLookup, Subject,
};
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ShardRoute, Target};

use crate::arguments::{self, Invalid};
use crate::etcd;
use crate::gate::{Forbidden, Reach, authorize, quoted};
use crate::listing::Listing;
use crate::ordered::Call;
use crate::outcome::Expected;
use crate::survey::survey_right;

/// What a front end without sessions can ask of a worker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Checks that the caller may see the node's status and metrics.
    Observe,
    /// A question for all nodes instead of the store: hot keys, slow commands, health, or whether this node may stop.
    Survey(Subject),
    /// The stores, or one of them.
    Stores(Option<StoreId>),
    /// The shards, or some of them.
    Shards(Option<ShardLookup>),
    /// The config with this number; -1 for the newest.
    Config(i64),
    /// The shards that are moving.
    Moves,
    /// The scheduling operations that are impossible, running, or have ended lately.
    Operations,
    /// The archives.
    Archives,
    /// The holds by which services keep MVCC garbage collection from passing a timestamp (the safe point).
    Holds,
    /// A dry run of a placement change.
    Plan(PlacementCommand),
    /// Changes the placement.
    Place(PlacementCommand),
    /// Drains, undrains or removes a store.
    SetStore(StoreId, Service),
    /// Hands a shard's leadership to a store.
    Transfer(ShardId, StoreId),
    /// Splits a shard at a slot, or at half of its data.
    Split(ShardId, Option<u16>),
    /// Splits the shard that has a key of an ordered key space, at that key.
    SplitAt(KeySpace, Vec<u8>),
    /// Merges the shard that begins at a slot with the one before it.
    Merge(u16),
    /// Merges the shard that begins at a key of an ordered key space with the one before it.
    MergeAt(KeySpace, Vec<u8>),
    /// The shards that have no majority without these stores.
    Losses(BTreeSet<StoreId>),
    /// Removes these lost stores, and recovers the shards whose tokens are given.
    Recover(BTreeSet<StoreId>, Vec<String>),
    /// A call on ordered keys, which has its own permission rules.
    Ordered(Call),
    /// The same for one of etcd's key spaces.
    Etcd(etcd::Destination, etcd::Call),
    /// Shows, creates, changes or deletes such a key space.
    EtcdAdmin(Name, etcd::Admin),
    /// A request like the inner one whose argument could not be parsed. As with a command, the permission is checked
    /// before the error is reported.
    Malformed(Box<Request>, Invalid),
}

/// What a request asks of the store.
#[derive(Debug)]
pub struct Prepared {
    /// The shard.
    pub target: Target,
    /// The read or change.
    pub body: ForwardBody,
    /// How to interpret the outcome.
    pub expected: Expected,
}

impl Prepared {
    /// A read or a write of ordered keys.
    pub(crate) fn on_keys(body: ForwardBody) -> Self {
        Self::at((Target::of_ordered(&body), body))
    }

    fn at((target, body): (Target, ForwardBody)) -> Self {
        let expected = match body {
            ForwardBody::Read(_) => Expected::Read,
            _ => Expected::Write,
        };
        Self {
            target,
            body,
            expected,
        }
    }
}

impl Request {
    /// The cluster version from which the request may be made.
    #[must_use]
    pub fn cluster_version(&self) -> u16 {
        match self {
            Self::EtcdAdmin(_, admin) => admin.cluster_version(),
            Self::Etcd(_, etcd::Call::Auth(etcd::AuthCall::Change(_)) | etcd::Call::InView(..)) => {
                Feature::EtcdAdministration.since()
            }
            _ => 0,
        }
    }

    /// Checks whether a user may make the request.
    ///
    /// # Errors
    /// What its rules forbid.
    pub fn authorize(&self, user: &User) -> Result<(), Forbidden> {
        let (command, first_argument) = match self {
            Self::Observe => ("info", "server"),
            Self::Survey(subject) => survey_right(*subject),
            Self::Stores(_) => ("quorate|registry", ""),
            Self::Shards(_) => ("quorate|map", ""),
            Self::Config(_) => ("quorate|config", ""),
            Self::Moves | Self::Operations => ("quorate|moves", ""),
            Self::Archives | Self::Holds => ("quorate|status", ""),
            Self::Plan(_) => ("quorate|plan", ""),
            Self::Place(_) => ("quorate|place", ""),
            Self::SetStore(..) => ("quorate|store", ""),
            Self::Transfer(..) => ("quorate|transfer", ""),
            Self::Split(..) | Self::SplitAt(..) => ("quorate|split", ""),
            Self::Merge(_) | Self::MergeAt(..) => ("quorate|merge", ""),
            Self::Losses(_) | Self::Recover(..) => ("quorate|recover", ""),
            Self::Ordered(call) => return call.authorize(user),
            Self::Etcd(to, call) => return call.authorize(user, &to.name),
            Self::EtcdAdmin(_, admin) => return admin.authorize(user),
            Self::Malformed(like, _) => return like.authorize(user),
        };
        // TiKV's clients split their own regions, and need no grant for Redis to do so.
        let is_own_split = matches!(self, Self::SplitAt(space, _) if user.is_granted(*space));
        let request = quorate_acl::CheckedCommand {
            command,
            first_argument: first_argument.as_bytes(),
            space: if is_own_split { Space::Tikv } else { Space::Redis },
            ..Default::default()
        };
        authorize(user, &request)
    }

    /// What else the request needs, if it is on ordered keys.
    #[must_use]
    pub fn reach(&self) -> Option<Reach> {
        match self {
            Self::Ordered(call) => Some(call.reach()),
            Self::Etcd(..) => Some(Reach::of(KeySpace::Etcd)),
            _ => None,
        }
    }

    /// The equivalent command for the audit log, if the request is audited.
    #[must_use]
    pub fn audited(&self) -> Option<String> {
        let words = match self {
            // Setting the safe point to 0 only reads it.
            Self::Ordered(Call::ChangeSafePoint(SafePointCommand::Set { to: to @ 1.. })) => {
                return Some(format!("TXN SAFEPOINT {to}"));
            }
            Self::Ordered(Call::ChangeSafePoint(SafePointCommand::Hold { service, at, ttl_ms })) => {
                return Some(format!(
                    "TXN HOLD {} {at} {ttl_ms}",
                    quoted(service).escape_ascii()
                ));
            }
            Self::Etcd(to, etcd::Call::Auth(etcd::AuthCall::Change(change))) => {
                return Some(format!(
                    "ETCD {} {}",
                    to.name,
                    quoted(change.to_string().as_bytes()).escape_ascii()
                ));
            }
            // Ranges open views too, but only a snapshot reads their pages.
            Self::Etcd(to, etcd::Call::View(BackupStep::Page { page: 0, .. })) => {
                return Some(format!("ETCD {} snapshot save", to.name));
            }
            Self::Etcd(to, etcd::Call::MoveLeader(store)) => {
                return Some(format!("ETCD {} move-leader {store}", to.name));
            }
            Self::Observe
            | Self::Survey(_)
            | Self::Stores(_)
            | Self::Shards(_)
            | Self::Config(_)
            | Self::Moves
            | Self::Operations
            | Self::Archives
            | Self::Holds
            | Self::Ordered(_)
            | Self::Etcd(..)
            | Self::EtcdAdmin(_, etcd::Admin::Show)
            | Self::Plan(_) => return None,
            Self::EtcdAdmin(name, etcd::Admin::Create(quota)) => format!("ETCD CREATE {name} {quota}"),
            Self::EtcdAdmin(name, etcd::Admin::SetQuota(quota)) => format!("ETCD QUOTA {name} {quota}"),
            Self::EtcdAdmin(name, etcd::Admin::SetRetention(Some(kept))) => {
                format!("ETCD RETENTION {name} {kept}")
            }
            Self::EtcdAdmin(name, etcd::Admin::SetRetention(None)) => {
                format!("ETCD RETENTION {name} default")
            }
            Self::EtcdAdmin(name, etcd::Admin::Compact(revision)) => {
                format!("ETCD COMPACT {name} {revision}")
            }
            Self::EtcdAdmin(name, etcd::Admin::Delete) => format!("ETCD DELETE {name}"),
            Self::Place(command) => format!("PLACE {}", placement_words(command).join(" ")),
            Self::SetStore(store, Service::Draining) => format!("STORE DRAIN {store}"),
            Self::SetStore(store, Service::Active) => format!("STORE UNDRAIN {store}"),
            Self::SetStore(store, Service::Removed) => format!("STORE REMOVE {store}"),
            Self::Transfer(shard, to) => format!("TRANSFER {shard} {to}"),
            Self::SplitAt(space, key) => format!("SPLIT {space} {}", key.escape_ascii()),
            Self::Split(shard, None) => format!("SPLIT {shard}"),
            Self::Split(shard, Some(slot)) => format!("SPLIT {shard} {slot}"),
            Self::Merge(slot) => format!("MERGE SLOT {slot}"),
            Self::MergeAt(space, key) => format!("MERGE {space} {}", key.escape_ascii()),
            Self::Losses(lost) => format!("RECOVER PLAN {}", listed(lost)),
            Self::Recover(lost, tokens) => format!("RECOVER RUN {} {}", listed(lost), tokens.join(" ")),
            Self::Malformed(like, _) => return like.audited(),
        };
        Some(format!("QUORATE {}", words.trim_end()))
    }

    /// Converts the request to one for the store, if it needs the store. `replicas` is the target number of replicas
    /// per shard.
    ///
    /// # Errors
    /// If an argument is invalid.
    pub fn prepare(self, routes: &[ShardRoute], replicas: Option<u8>) -> Result<Option<Prepared>, Invalid> {
        let list = |query| Prepared {
            target: Target::Shard(CONTROLLER),
            expected: Expected::Listing(Listing::of(&query, replicas)),
            body: ForwardBody::Read(Query::Control(query)),
        };
        let change = |shard, body| Prepared {
            target: Target::Shard(shard),
            body,
            expected: Expected::Change,
        };
        let control = |command| change(CONTROLLER, ForwardBody::Write(Op::Control(Box::new(command))));
        let manage = |shard, manage| {
            arguments::route(shard, routes).map(|_| change(shard, ForwardBody::Manage(manage)))
        };
        let merge = |border| Prepared {
            target: Target::Shard(CONTROLLER),
            body: ForwardBody::Read(Query::Control(ControlQuery::Merge(border))),
            expected: Expected::Read,
        };
        Ok(Some(match self {
            Self::Observe | Self::Survey(_) => return Ok(None),
            Self::Stores(store) => list(store.map_or(ControlQuery::Stores, ControlQuery::FindStore)),
            Self::Shards(lookup) => list(lookup.map_or(ControlQuery::Shards, ControlQuery::FindShards)),
            Self::Config(num) => list(ControlQuery::Config { num }),
            Self::Moves => list(ControlQuery::Moves),
            Self::Operations => list(ControlQuery::Operations),
            Self::Archives => list(ControlQuery::Archives),
            Self::Holds => list(ControlQuery::Holds),
            Self::Merge(slot) => merge(Address::from_slot(arguments::split_slot(Some(slot))?)),
            Self::MergeAt(space, key) => merge(arguments::split_key(space, &key)?),
            Self::Plan(command) | Self::Place(command) if names_nothing(&command) => {
                return Err(arguments::PLACE_USAGE);
            }
            Self::Plan(command) => list(ControlQuery::Plan(command)),
            Self::Place(command) => control(ControlCommand::Place(command)),
            Self::SetStore(store, service) => control(ControlCommand::SetStore { store, service }),
            Self::Transfer(shard, to) => manage(shard, Manage::Transfer { to })?,
            Self::Split(shard, slot) => {
                let slot = slot.map(|slot| arguments::split_slot(Some(slot))).transpose()?;
                manage(shard, Manage::Split { slot, ids: None })?
            }
            Self::SplitAt(space, key) => {
                let body = ForwardBody::Manage(Manage::SplitAt(arguments::split_key(space, &key)?));
                Prepared {
                    target: Target::of_ordered(&body),
                    body,
                    expected: Expected::Change,
                }
            }
            Self::Losses(lost) => list(ControlQuery::Losses { lost }),
            Self::Recover(lost, tokens) => {
                let shards = tokens.iter().map(|token| arguments::recovery(token.as_bytes()));
                control(ControlCommand::Recover {
                    lost,
                    shards: shards.collect::<Result<_, _>>()?,
                })
            }
            Self::Ordered(call) => return Ok(call.into_body().map(Prepared::at)),
            Self::EtcdAdmin(name, admin) => Prepared::on_keys(admin.body(&name)),
            Self::Etcd(to, call) => return call.prepare(&to, routes),
            Self::Malformed(_, invalid) => return Err(invalid),
        }))
    }
}

/// Formats a placement change as the arguments of `QUORATE PLACE`.
#[must_use]
pub fn placement_words(command: &PlacementCommand) -> Vec<String> {
    let mut words = Vec::new();
    match command {
        PlacementCommand::Join(groups) => {
            words.push("JOIN".into());
            words.extend(
                groups
                    .iter()
                    .map(|(group, stores)| format!("{}={}", group.0, listed(stores))),
            );
        }
        PlacementCommand::Leave(groups) => {
            words.push("LEAVE".into());
            words.extend(groups.iter().map(|group| group.0.to_string()));
        }
        PlacementCommand::Move { shard, group } => {
            words.extend(["MOVE".into(), shard.to_string(), group.0.to_string()])
        }
        PlacementCommand::Regroup { group, add, remove } => {
            words.extend(["GROUP".into(), group.0.to_string()]);
            for (verb, stores) in [("ADD", add), ("REMOVE", remove)] {
                words.extend(stores.first().map(|_| verb.to_owned()));
                words.extend(stores.iter().map(StoreId::to_string));
            }
        }
        PlacementCommand::Rebalance => words.push("REBALANCE".into()),
        // Only stores send these.
        PlacementCommand::Split { .. } => words.push("SPLIT".into()),
        PlacementCommand::Merge { .. } => words.push("MERGE".into()),
    }
    words
}

fn names_nothing(command: &PlacementCommand) -> bool {
    match command {
        PlacementCommand::Leave(groups) => groups.is_empty(),
        PlacementCommand::Regroup { add, remove, .. } => add.is_empty() && remove.is_empty(),
        _ => false,
    }
}

fn listed(stores: &BTreeSet<StoreId>) -> String {
    Vec::from_iter(stores.iter().map(StoreId::to_string)).join(",")
}
