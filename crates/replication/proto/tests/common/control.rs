//! Generators of the controller's commands, queries and answers.

use bytes::Bytes;
use quorate_proto::{
    Admission, Config, ControlCommand, ControlQuery, Delta, FirstState, GroupId, MoveRow, Place,
    PlacementCommand, PlannedMove, Registered, Roles, Service, ShardLookup, ShardRow, StoreCounts,
    StoreRecord, StoreRow, StoreState,
};
use quorate_request::{Address, Span};
use quorate_storage::{ClusterId, Incarnation, ShardId, StoreId};

use super::{CONTROL_COMMANDS, CONTROL_QUERIES, Gen};

const PLACEMENT_COMMANDS: u64 = 6;

impl Gen {
    pub(crate) fn control_command(&mut self, kind: u64) -> ControlCommand {
        match kind % CONTROL_COMMANDS {
            0 => ControlCommand::Bootstrap(self.first_state()),
            1 => ControlCommand::AllocateIds {
                count: self.next() as u32,
            },
            2 => ControlCommand::Register(self.store_record()),
            3 => ControlCommand::Admit(self.store_record()),
            4 => ControlCommand::SetStore {
                store: self.store(),
                service: self.service(),
            },
            5 => ControlCommand::Switch {
                version: self.next() as u16,
            },
            6 => ControlCommand::ReserveTimestamps {
                term: self.term(),
                above: self.u64(),
            },
            7 => ControlCommand::NameSplit {
                shard: self.shard(),
                epoch: self.epoch(),
                count: self.next() as u32,
            },
            8 => ControlCommand::Recover {
                lost: self.list(Gen::store).into_iter().collect(),
                shards: self.list(Gen::recovery),
            },
            placement => ControlCommand::Place(self.placement_command(placement - 9)),
        }
    }
    pub(crate) fn placement_command(&mut self, kind: u64) -> PlacementCommand {
        match kind % PLACEMENT_COMMANDS {
            0 => PlacementCommand::Join(
                self.list(|g| (g.group(), g.list(Gen::store).into_iter().collect()))
                    .into_iter()
                    .collect(),
            ),
            1 => PlacementCommand::Leave(self.list(Gen::group).into_iter().collect()),
            2 => PlacementCommand::Move {
                shard: self.shard(),
                group: self.group(),
            },
            3 => PlacementCommand::Regroup {
                group: self.group(),
                add: self.list(Gen::store).into_iter().collect(),
                remove: self.list(Gen::store).into_iter().collect(),
            },
            4 => PlacementCommand::Rebalance,
            _ => PlacementCommand::Split {
                parent: self.shard(),
                child: self.shard(),
                border: Address::from_slot(self.next() as u16),
            },
        }
    }
    pub(crate) fn control_query(&mut self, kind: u64) -> ControlQuery {
        match kind % CONTROL_QUERIES {
            0 => ControlQuery::Stores,
            1 => ControlQuery::Shards,
            2 => ControlQuery::FindShards(ShardLookup::Id(self.shard())),
            3 => ControlQuery::FindShards(ShardLookup::At {
                slot: self.next() as u16,
            }),
            4 => ControlQuery::FindShards(ShardLookup::Before {
                slot: self.next() as u16,
            }),
            5 => ControlQuery::FindShards(ShardLookup::From {
                slot: self.next() as u16,
                limit: self.next() as u16,
            }),
            6 => ControlQuery::FindStore(self.store()),
            7 => ControlQuery::Config {
                num: self.u64() as i64,
            },
            8 => {
                let kind = self.next();
                ControlQuery::Plan(self.placement_command(kind))
            }
            9 => ControlQuery::Losses {
                lost: self.list(Gen::store).into_iter().collect(),
            },
            _ => ControlQuery::Moves,
        }
    }
    fn shard(&mut self) -> ShardId {
        ShardId(self.u64())
    }
    fn store(&mut self) -> StoreId {
        StoreId(self.u64())
    }
    fn group(&mut self) -> GroupId {
        GroupId(self.u64())
    }
    pub(crate) fn service(&mut self) -> Service {
        match self.below(3) {
            0 => Service::Active,
            1 => Service::Draining,
            _ => Service::Removed,
        }
    }
    pub(crate) fn first_state(&mut self) -> FirstState {
        FirstState {
            cluster: ClusterId(self.u128()),
            stores: self.list(Gen::store),
            shards: self.next() as u16,
            replicas: self.next() as u8,
            next_id: self.u64(),
        }
    }
    pub(crate) fn store_record(&mut self) -> StoreRecord {
        let roles = self.below(3);
        StoreRecord {
            store: self.store(),
            incarnation: Incarnation(self.u128()),
            client: self.bytes(),
            peer: self.bytes(),
            http: self.bytes(),
            labels: self
                .list(|g| (g.bytes(), g.bytes()))
                .into_iter()
                .collect::<std::collections::BTreeMap<Bytes, Bytes>>(),
            roles: Roles {
                controller: roles != 0,
                store: roles != 1,
            },
        }
    }
    pub(crate) fn admission(&mut self) -> Admission {
        Admission {
            cluster: ClusterId(self.u128()),
            store: self.store(),
            stores: self.list(Gen::store_record),
        }
    }
    pub(crate) fn registered(&mut self) -> Registered {
        Registered {
            version: self.next() as u16 | 2,
            replicas: self.option(|g| 1 + g.below(9) as u8),
            stores: self.list(Gen::store_record),
        }
    }
    fn place(&mut self) -> Place {
        Place {
            span: Span::from_slots(self.next() as u16..self.next() as u16),
            group: self.option(Gen::group),
        }
    }
    pub(crate) fn config(&mut self) -> Config {
        Config {
            num: self.u64(),
            groups: self
                .list(|g| (g.group(), g.list(Gen::store).into_iter().collect()))
                .into_iter()
                .collect(),
            shards: self.list(|g| (g.shard(), g.place())).into_iter().collect(),
        }
    }
    pub(crate) fn delta(&mut self) -> Delta {
        Delta {
            groups: self
                .list(|g| {
                    let stores = g.option(|g| g.list(Gen::store).into_iter().collect());
                    (g.group(), stores)
                })
                .into_iter()
                .collect(),
            shards: self.list(|g| (g.shard(), g.place())).into_iter().collect(),
        }
    }
    pub(crate) fn store_row(&mut self) -> StoreRow {
        StoreRow {
            record: self.store_record(),
            service: self.service(),
            state: match self.below(3) {
                0 => StoreState::Up,
                1 => StoreState::Unheard,
                _ => StoreState::Down,
            },
            silent_ms: self.u64(),
            last: self.option(Gen::store_heartbeat),
            counts: StoreCounts {
                replicas: self.next() as u32,
                learners: self.next() as u32,
                pending: self.next() as u32,
                leads: self.next() as u32,
                bytes: self.u64(),
            },
        }
    }
    pub(crate) fn shard_row(&mut self) -> ShardRow {
        ShardRow {
            last: self.shard_heartbeat(),
            age_ms: self.u64(),
        }
    }
    pub(crate) fn planned_move(&mut self) -> PlannedMove {
        PlannedMove {
            shard: self.shard(),
            from: self.option(Gen::group),
            to: self.option(Gen::group),
            bytes: self.option(Gen::u64),
        }
    }
    pub(crate) fn move_row(&mut self) -> MoveRow {
        MoveRow {
            shard: self.shard(),
            group: self.option(Gen::group),
            reason: None,
            from: self.list(Gen::store),
            to: self.list(Gen::store),
            ready: self.list(Gen::store),
            bytes: self.option(Gen::u64),
        }
    }
}
