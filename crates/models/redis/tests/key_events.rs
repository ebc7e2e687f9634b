//! Keyspace notifications that cannot be compared with Redis: those of expiry and of transactions. Events never change
//! what is stored.

use bytes::Bytes;
use quorate_model_redis::{
    EntryTime, Generations, KeyEvents, Keys, Space, SweepCursor, SweepQuota, Txn, apply_to, database_sweeps,
    due, removal_of,
};
use quorate_proto::{Op, Publication, Run, RunIn, SetExpiry};
use quorate_storage::engine::{Engine as _, ModelDisk, ModelEngine, View as _};

const SPACE: Space = Space(1);

/// Two replicas, of which only the first has events switched on.
struct Shard([(ModelEngine, Generations); 2]);

impl Shard {
    fn new() -> Self {
        Self([(); 2].map(|()| {
            (
                ModelEngine::open(&ModelDisk::new()).unwrap(),
                Generations::new(SPACE),
            )
        }))
    }

    /// The events of an entry.
    fn apply(&mut self, now_ms: u64, op: &Op) -> Vec<String> {
        let time = EntryTime {
            shard_ms: now_ms,
            wall_ms: Some(now_ms),
        };
        let (mut published, mut outcomes) = (Vec::new(), Vec::new());
        for ((engine, generations), letters) in self.0.iter_mut().zip(["KAn", ""]) {
            let mut txn = Txn::new(&*engine);
            let mut keys = Keys::for_write(&mut txn, SPACE, time, generations, 0);
            keys.key_events = KeyEvents::parse(letters.as_bytes()).unwrap();
            let answer = apply_to(&mut keys, op).unwrap();
            published.append(&mut keys.publications);
            let batch = txn.into_batch();
            engine.write(batch).unwrap();
            let rows: Vec<_> = engine.scan(&[0], &[255]).map(Result::unwrap).collect();
            outcomes.push((answer, rows));
        }
        assert_eq!(outcomes[0], outcomes[1], "{op:?}");
        let shown = |publication| match publication {
            Publication::KeyEvent { database, event, key } => {
                format!("{database} {} {}", event.escape_ascii(), key.escape_ascii())
            }
            Publication::FieldEvent {
                database,
                event,
                key,
                fields,
            } => {
                format!(
                    "{database} {} {} {fields:?}",
                    event.escape_ascii(),
                    key.escape_ascii()
                )
            }
            Publication::Message { .. } | Publication::Read { .. } | Publication::Overdue(_) => {
                panic!("{publication:?}")
            }
        };
        published.into_iter().map(shown).collect()
    }

    /// The events of a transaction.
    fn run(&mut self, now_ms: u64, database: u8, commands: &'static str) -> Vec<String> {
        let words = |command: &'static str| command.split(' ').map(Bytes::from).collect();
        let run = Run {
            keys: Vec::new(),
            commands: commands.split("; ").map(words).collect(),
            is_transaction: true,
            watched: Vec::new(),
            seed: 0,
        };
        let op = match database {
            0 => Op::Run(run.into()),
            _ => Op::RunIn(RunIn { database, run }.into()),
        };
        self.apply(now_ms, &op)
    }
}

#[test]
fn a_transaction_publishes_in_order_but_for_what_is_refused() {
    for database in [0, 3] {
        let mut shard = Shard::new();
        shard.run(0, database, "set old 1 px 5");
        let events = shard.run(
            10,
            database,
            "set a 1; rpush l x; lset old 0 y; lmove l a left left; lpop l",
        );
        let wanted = [
            "new a",
            "set a",
            "new l",
            "rpush l",
            "expired old",
            "lpop l",
            "del l",
        ];
        assert_eq!(events, wanted.map(|event| format!("{database} {event}")));
    }
}

#[test]
fn a_sweep_publishes_each_key_once_in_the_order_of_deadlines() {
    let mut shard = Shard::new();
    // The first deadlines of `late` and `kept` stay in the index.
    shard.run(
        0,
        0,
        "set late 1 px 10; set late 1 px 40; set kept 1 px 10; set kept 1",
    );
    shard.run(
        0,
        0,
        "set b 1 px 20; set a 1 px 30; set read 1 px 5; set written 1 px 5",
    );
    let due = due(&shard.0[0].0, SPACE, 50, None, 100).unwrap().entries;
    assert_eq!(shard.apply(50, &removal_of(0, "read".into())), ["0 expired read"]);
    let events = shard.run(50, 0, "set written 2");
    assert_eq!(events, ["0 expired written", "0 new written", "0 set written"]);
    let sweep = Op::Sweep { due };
    assert_eq!(
        shard.apply(50, &sweep),
        ["0 expired b", "0 expired a", "0 expired late"]
    );
    assert_eq!(shard.apply(50, &sweep), [""; 0]);
}

#[test]
fn a_key_expires_in_the_database_that_has_it_then() {
    let mut shard = Shard::new();
    shard.run(0, 1, "set swapped 1 px 30; swapdb 1 15");
    shard.run(
        0,
        2,
        "set flushed 1 px 10; flushdb; set a 1 px 20; set read 1 px 5",
    );
    assert_eq!(shard.apply(50, &removal_of(2, "read".into())), ["2 expired read"]);
    let (deadlines, marks) = (&mut SweepCursor::default(), &mut SweepCursor::default());
    let quota = SweepQuota {
        keys: 256,
        marks: 8,
        rows: 0,
        rows_per_mark: 0,
    };
    let sweeps = database_sweeps(&shard.0[0].0, SPACE, 50, [deadlines, marks], quota).unwrap();
    assert_eq!(
        shard.apply(50, &sweeps.ops[0]),
        ["2 expired a", "15 expired swapped"]
    );
}

#[test]
fn operations_without_a_command_publish_too() {
    let mut shard = Shard::new();
    shard.run(0, 0, "set a 1");
    let swap = Op::CompareAndSet {
        key: "a".into(),
        expected: "1".into(),
        value: "2".into(),
        expiry: SetExpiry::Keep,
    };
    let delete = Op::Delete { key: "a".into() };
    for (op, event) in [(swap, "0 set a"), (delete, "0 del a")] {
        assert_eq!(shard.apply(0, &op), [event]);
        assert_eq!(shard.apply(0, &op), [""; 0]);
    }
}
