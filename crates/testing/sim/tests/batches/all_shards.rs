//! Some commands, such as DBSIZE, ask every shard. This counts the round trips that they take in a simulated cluster.
//! More shards must not take more trips.

use quorate_sim::{SECOND, Setup, Violation};

use super::Played;
use super::stage::{Stage, expect};

/// Each command with its reply, and the most round trips that it may take. The database has the single key `a`.
const COMMANDS: [(&str, &str, u64); 7] = [
    ("dbsize", "1", 4),
    ("keys *", "[a]", 4),
    ("scan 0", "[0 [a]]", 2),
    ("randomkey", "a", 4),
    ("info keyspace", "# Keyspace…", 1),
    ("wait 2 0", "2", 1),
    ("flushall", "OK", 6),
];

/// The round trips of each command, through a node that leads no shard.
fn trips_with(shards: u16) -> Result<Vec<u64>, Violation> {
    let mut setup = Setup::new(3).ticks(50, 2, 10).shards(shards);
    setup.plan.net.delay_us_max = setup.plan.net.delay_us_min;
    setup.plan.disk.sync_us_max = setup.plan.disk.sync_us_min;
    setup.plan.transactions.get_or_insert_default();
    let world = setup.seed(1).start();
    let mut stage = Stage { world, decider: 0 };
    while (0..3).any(|node| stage.world.connect(node).is_none()) {
        assert!(
            stage.world.now_us() < 30 * SECOND,
            "the cluster switches its version"
        );
        stage.pass(20)?;
    }
    stage.check(0, "set a 1; copy c b", "0")?;
    for shard in stage.world.shards().to_vec() {
        if stage.world.leader_of(shard) == Some(0) {
            stage.world.transfer_leader(shard, 1)?;
        }
    }
    let mut all = Vec::new();
    for (command, reply, _) in COMMANDS {
        // A hibernating shard has no lease, and would take a trip more.
        stage.check(0, "dbsize", "1")?;
        all.push(stage.count_trips(|stage| stage.check(0, command, reply))?.1);
    }
    Ok(all)
}

#[test]
fn commands_on_all_shards_take_as_many_trips_with_64_as_with_8() -> Played {
    let (few, many) = (trips_with(8)?, trips_with(64)?);
    for (at, (command, _, trips_max)) in COMMANDS.into_iter().enumerate() {
        assert!(few[at].max(many[at]) <= trips_max, "{command}: {few:?}, {many:?}");
    }
    expect(&format!("{many:?}"), &format!("{few:?}"))
}
