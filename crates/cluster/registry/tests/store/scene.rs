//! A test fixture: three stores in one thread, with helpers that send requests as a client, or as the
//! coordinator of a two-phase commit. A *scene* is a test that runs on this fixture.

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{
    Answer, BatchId, CLUSTER_VERSION_MAX, Command, ExpireCondition, Expiry, Finish, ForwardBody, LockSlots,
    LockToken, LockedSlots, Manage, Op, PeerMessage, Prepare, Query, Release, Run, Session, SplitIds,
    TimedLockedSlots,
};
use quorate_raft::{MessageBody, Payload, ReplicaId, Term};
use quorate_request::Address;
use quorate_storage::ShardId;
use quorate_store::{
    ClientOutcome, ClientRequest, Input, Job, ReadFrom, RequestId, RouteMode, Store, StoreOptions, Target,
};

use super::cluster::Cluster;

pub(super) use super::cluster::{SHARD, put};

pub(super) const OK: Answer = Answer::Ok;
pub(super) const NIL: Answer = Answer::Nil;
/// The longest that a read waits for other connections' writes to its keys.
pub(super) const READ_WAIT_TICKS: usize = 5;
pub(super) const AT: Address = Address::from_slot(0);

/// Makes a test of each function, and lists the functions in `SCENES` for mutation testing.
macro_rules! scenes {
    ($($name:ident)*) => {
        #[allow(dead_code, reason = "the search for mutants plays them")]
        pub(crate) const SCENES: &[Named] = &[$((stringify!($name), $name)),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    super::$name(&mut super::Scene::new());
                }
            )*
        }
    };
}
pub(super) use scenes;

pub(crate) type Named = (&'static str, fn(&mut Scene));

/// Runs the scene that the seed selects. The error is the name of the failed scene.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(scenes: &[Named], seed: u64) -> Result<(), String> {
    let (name, play) = scenes[seed as usize % scenes.len()];
    std::panic::catch_unwind(|| play(&mut Scene::new())).map_err(|_| name.replace('_', " "))
}

pub(crate) struct Scene {
    pub(super) cluster: Cluster,
    pub(super) leader: usize,
    pub(super) timeout_ms: u32,
    /// The time after which later requests end despite progress, and the client under which they take turns.
    pub(super) limit_ms: Option<u32>,
    pub(super) client: Option<u64>,
    requests: u64,
}

impl Scene {
    /// `a` is 1 and `b` is 2. Their slots are 15495 and 3300.
    pub(super) fn new() -> Self {
        // A store that was away soon needs a snapshot.
        let options = StoreOptions {
            log_retention_entries: 10,
            durable_every_bytes: 500,
            ..StoreOptions::default()
        };
        let mut cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX; 3], &options);
        cluster.delivers_responses = true;
        cluster.wait("the version", |cluster| {
            cluster
                .nodes
                .iter()
                .all(|node| node.store.version() == CLUSTER_VERSION_MAX)
        });
        let leader = cluster.wait_leader();
        let mut scene = Self {
            cluster,
            leader,
            timeout_ms: 60_000,
            limit_ms: None,
            client: None,
            requests: 1_000,
        };
        assert_eq!(scene.ask([put("a", "1"), put("b", "2")]), [OK, OK]);
        scene
    }

    pub(super) fn store(&mut self) -> &mut Store {
        &mut self.cluster.nodes[self.leader].store
    }

    pub(super) fn input(&mut self, input: Input) {
        let times = self.cluster.times;
        self.store().handle(times, input).unwrap();
    }

    pub(super) fn followers(&self) -> [usize; 2] {
        [1, 2].map(|step| (self.leader + step) % 3)
    }

    /// Gives the leader's node a request on a connection of its own.
    pub(super) fn send(&mut self, body: ForwardBody, session: Option<Session>) {
        self.requests += 1;
        self.input(Input::Client(ClientRequest {
            id: RequestId(self.requests),
            stream: self.requests,
            target: kv::address_of_body(&body)
                .map_or(Target::Shard(SHARD), |address| Target::Slot(address.slot())),
            body,
            session,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: self.timeout_ms,
            limit_ms: self.limit_ms,
            client: self.client,
        }));
    }

    /// Sends requests in one turn. Returns all that is answered, of earlier ones too, while no time passes.
    pub(super) fn ask<const N: usize>(&mut self, bodies: [ForwardBody; N]) -> Vec<Answer> {
        for body in bodies {
            self.send(body, None);
        }
        self.answers_at(self.leader)
    }

    pub(super) fn once(&mut self, session: Session, body: ForwardBody) -> Vec<Answer> {
        self.send(body, Some(session));
        self.ask([])
    }

    pub(super) fn after(&mut self, ticks: usize) -> Vec<Answer> {
        self.cluster.tick(ticks);
        self.ask([])
    }

    pub(super) fn outcomes_at(&mut self, node: usize) -> Vec<ClientOutcome> {
        self.cluster.run();
        std::mem::take(&mut self.cluster.nodes[node].replies)
    }

    pub(super) fn answers_at(&mut self, node: usize) -> Vec<Answer> {
        let answer = |outcome| match outcome {
            ClientOutcome::Done(answer) => answer,
            outcome => panic!("{outcome:?}"),
        };
        self.outcomes_at(node).into_iter().map(answer).collect()
    }

    /// Sends a request for locks, which must be answered at once.
    pub(super) fn held(&mut self, hold: LockSlots) -> LockedSlots {
        let answers = self.ask([asking(hold)]);
        assert_eq!(answers.len(), 1, "{answers:?}");
        held_in(&answers[0])
    }

    /// Locks the key `a` for batch `number`, and returns the Prepare that sets it to 10.
    pub(super) fn hold_a(&mut self, number: u64) -> Prepare {
        let lock_token = self.held(hold(number, &["a"])).lock_token;
        Prepare {
            at: AT,
            batch: batch(number),
            lock_token,
            flushes: false,
            changes: vec![string("a", "10")],
            publications: Vec::new(),
            answers: Vec::new(),
            generation: 0,
            frees_space: false,
        }
    }

    pub(super) fn prepare_a(&mut self, number: u64) {
        let prepare = self.hold_a(number);
        assert_eq!(self.ask([preparing(prepare)]), [OK]);
    }

    /// Returns the jobs that a node begins while every read needs its disk.
    pub(super) fn while_cold(&mut self, node: usize, act: impl FnOnce(&mut Self)) -> Vec<Job> {
        self.cluster.nodes[node].disk.set_cold(1, 0);
        self.cluster.nodes[node].holds_jobs = true;
        act(self);
        self.cluster.run();
        let node = &mut self.cluster.nodes[node];
        node.disk.set_cold(0, 0);
        node.holds_jobs = false;
        assert!(!node.store.effects().jobs.is_empty());
        std::mem::take(&mut node.store.effects().jobs)
    }

    pub(super) fn end_jobs(&mut self, node: usize, jobs: Vec<Job>) {
        for job in jobs {
            self.cluster.nodes[node]
                .store
                .job_ended(self.cluster.times, job.run())
                .unwrap();
        }
    }

    /// While the followers' logs stall, nothing is committed.
    pub(super) fn stall(&mut self, stalls: bool) {
        for node in self.followers() {
            self.cluster.nodes[node].log_stalls = stalls;
        }
    }

    pub(super) fn begin_transfer(&mut self, node: usize) {
        let to = self.cluster.nodes[node].store.id();
        self.input(Input::TransferLeader { shard: SHARD, to });
    }

    pub(super) fn transfer(&mut self, node: usize) {
        self.begin_transfer(node);
        self.cluster
            .wait("the transfer", |cluster| cluster.leader() == Some(node));
        self.leader = node;
    }

    /// Changes the entries that the followers get, into some that no leader proposes.
    pub(super) fn alter_entries(&mut self, alter: impl Fn(&mut Op) + 'static) {
        self.cluster.tap = Box::new(move |message| {
            if let PeerMessage::Raft(envelope) = message
                && let MessageBody::Append { entries, .. } = &mut envelope.message.body
            {
                for entry in entries {
                    if let Payload::Normal(data) = &mut entry.payload
                        && let Ok(mut command) = Command::decode(data)
                    {
                        alter(&mut command.op);
                        *data = command.encode_to_bytes();
                    }
                }
            }
        });
    }

    /// The digest of the shard, which all replicas must have.
    pub(super) fn digest(&mut self) -> u64 {
        self.cluster.tick(4);
        let digest = self.store().digest(SHARD).unwrap();
        for node in &self.cluster.nodes {
            assert_eq!(node.store.digest(SHARD).unwrap(), digest);
        }
        digest.unwrap().1
    }
}

pub(super) fn batch(number: u64) -> BatchId {
    BatchId {
        coordinator: ShardId(99),
        lane: 0,
        term: Term(7),
        number,
    }
}

pub(super) fn row(key: &str) -> Bytes {
    let mut row = kv::data_key(kv::Space(0), key.as_bytes());
    row.drain(1..5);
    row.into()
}

pub(super) fn string(key: &str, value: &str) -> (Bytes, Option<Bytes>) {
    (row(key), Some(format!("\0{value}").into()))
}

/// A request of lane 0, which locks whole slots.
pub(super) fn hold(number: u64, keys: &[&str]) -> LockSlots {
    LockSlots {
        slots: keys.iter().map(|key| kv::slot_of(key.as_bytes())).collect(),
        rows: keys.iter().map(|key| row(key)).collect(),
        ..LockSlots::new(AT, batch(number), None)
    }
}

pub(super) fn asking(hold: LockSlots) -> ForwardBody {
    ForwardBody::Read(Query::LockSlots(Box::new(hold)))
}

pub(super) fn preparing(prepare: Prepare) -> ForwardBody {
    ForwardBody::Write(Op::Prepare(Box::new(prepare)))
}

pub(super) fn release(number: u64, lock_token: LockToken) -> ForwardBody {
    ForwardBody::Read(Query::Release(Box::new(Release {
        at: AT,
        batch: batch(number),
        lock_token,
        batch_writes: true,
    })))
}

fn finish(number: u64, commits: bool) -> ForwardBody {
    ForwardBody::Write(Op::Finish(Box::new(Finish {
        at: AT,
        batch: batch(number),
        commits,
    })))
}

pub(super) fn commit(number: u64) -> ForwardBody {
    finish(number, true)
}

pub(super) fn abort(number: u64) -> ForwardBody {
    finish(number, false)
}

pub(super) fn get(key: &'static str) -> ForwardBody {
    ForwardBody::Read(Query::Get { key: key.into() })
}

pub(super) fn incr(key: &'static str) -> ForwardBody {
    ForwardBody::Write(Op::Increment {
        key: key.into(),
        delta: 1,
    })
}

pub(super) fn expire(key: &'static str, in_ms: i64) -> ForwardBody {
    ForwardBody::Write(Op::Expire {
        key: key.into(),
        expiry: Expiry::In(in_ms),
        condition: ExpireCondition::Always,
    })
}

/// It leaves `b` in the shard, and takes `a` away.
pub(super) fn split() -> ForwardBody {
    let ids = SplitIds {
        child: ShardId(50),
        replicas: (51..54).map(ReplicaId).collect(),
    };
    ForwardBody::Manage(Manage::Split {
        slot: Some(8192),
        ids: Some(ids),
    })
}

/// A command whose first argument is its key.
pub(super) fn command(words: &[&'static str]) -> Run {
    Run {
        keys: vec![words[1].into()],
        commands: vec![words.iter().copied().map(Bytes::from).collect()],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    }
}

pub(super) fn value(text: &'static str) -> Answer {
    Answer::Bulk(text.into())
}

/// The answer to a LockSlots, in the newest version of the cluster.
pub(super) fn held_in(answer: &Answer) -> LockedSlots {
    TimedLockedSlots::of(answer).unwrap().held
}
