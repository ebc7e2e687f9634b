//! Read-only scripts are reads (rule X6 in `docs/internals/rules.md`), and cached code costs no round trip but is never
//! outdated (X5).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`).

use quorate_sim::script::{BatchStep, Fate, MILLISECOND, MessageKind};
use quorate_sim::{Setup, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, SHARD_A, SHARD_B, Stage, expect, is_raft_of};

const GET: &str = "return~redis.call('get',KEYS[1])";
const INCR: &str = "return~redis.call('incr',KEYS[1])";

scenes! {
    a_read_only_script_takes_the_trips_of_a_read_and_no_entry
    a_read_only_script_follows_earlier_writes_and_delays_no_later_ones
    a_key_that_a_read_only_script_found_expired_stays_so
    a_read_only_script_that_leaves_its_shard_goes_to_the_coordinator
    a_read_only_script_waits_for_a_prepared_batch
    a_read_only_script_can_be_killed
    cached_code_costs_no_trip_after_idleness
    a_node_misses_a_script_flush_for_less_than_a_second
    a_library_changes_only_when_the_leases_on_it_have_run_out
    a_new_leader_respects_the_leases_of_the_old_one
    no_lease_is_granted_while_a_change_is_in_the_log
}

/// Loads a library whose function `version` returns this number.
fn load(version: u32) -> String {
    let functions = [
        format!("redis.register_function('version',function()~return~{version}~end)"),
        "redis.register_function('count',function(keys)~return~redis.call('incr',keys[1])~end)".into(),
        "redis.register_function{function_name='look',flags={'no-writes'},\
         callback=function(keys)~return~redis.call('get',keys[1])~end}"
            .into(),
    ];
    format!(
        "function load replace #!lua~name=library\n{}",
        functions.join("\n")
    )
}

/// Calls each command through each node, and lets the nodes cache their code.
fn warm_up(stage: &mut Stage, commands: &[String]) -> Played {
    for node in 0..3 {
        stage.ask(node, &commands.join("; "))?;
    }
    stage.pass(1_500)
}

/// The trips that a command takes through each node, divided by slashes.
fn trips_of(stage: &mut Stage, command: &str, reply: &str) -> Result<String, Violation> {
    let through = |node| {
        let ((), trips) = stage.count_trips(|stage| stage.check(node, command, reply))?;
        Ok(trips.to_string())
    };
    Ok((0..3).map(through).collect::<Result<Vec<_>, _>>()?.join("/"))
}

fn a_read_only_script_takes_the_trips_of_a_read_and_no_entry(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, &load(1), "library")?;
    let flagged = format!("#!lua~flags=no-writes\n{GET}");
    let digests = [
        stage.ask(A, &format!("script load {GET}"))?,
        stage.ask(A, &format!("script load {flagged}"))?,
    ];
    let calls = [
        format!("eval_ro {GET}"),
        format!("evalsha_ro {}", digests[0]),
        format!("eval {flagged}"),
        format!("evalsha {}", digests[1]),
        "fcall_ro look".into(),
        "fcall look".into(),
    ];
    let calls = calls.map(|call| call + " 1 a");
    stage.check(A, "set a 7; select 1; set a 7", "OK")?;
    warm_up(&mut stage, &calls)?;
    for (database, leader, shard, trips) in [(0, A, SHARD_A, "0/1/1"), (1, B, SHARD_B, "1/0/1")] {
        let last_index = |stage: &Stage| stage.world.replica(leader, shard).map(|replica| replica.last);
        let before = last_index(&stage);
        for call in &calls {
            let taken = trips_of(&mut stage, &format!("select {database}; {call}"), "7")?;
            expect(&format!("{call}: {taken}"), &format!("{call}: {trips}"))?;
        }
        assert_eq!(last_index(&stage), before, "a read-only script takes no entry");
    }
    stage.check(
        A,
        &format!("eval_ro {INCR} 1 a"),
        "ERR Write commands are not allowed…",
    )?;
    stage.end()
}

fn a_read_only_script_follows_earlier_writes_and_delays_no_later_ones(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let look = format!("eval_ro {GET} 1 a");
    stage.check(A, &look, "nil")?;
    let slow = stage.slow_commits(SHARD_A, 50);
    let write = stage.send(A, "incr a");
    stage.pass(5)?;
    stage.check(A, &look, "1")?;
    stage.reply(write)?;
    stage.world.unfilter(slow);
    stage.world.set_round_us(500 * MILLISECOND);
    let looking = stage.send(A, &look);
    stage.pass(20)?;
    stage.check(A, "incr a", "2")?;
    assert!(!stage.is_answered(looking), "the script is still running");
    expect(&stage.reply(looking)?, "1")?;
    stage.end()
}

/// T2: otherwise a leader whose clock is behind would show the key again.
fn a_key_that_a_read_only_script_found_expired_stays_so(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let look = "eval_ro return~redis.call('get','{a}other')~or~redis.call('get',KEYS[1]) 1 a";
    stage.check(
        A,
        &format!("set a 1 ex 100; set {{a}}other 2 ex 100; {look}"),
        "2",
    )?;
    // Sweeps distrust such a jump.
    stage.world.jump_wall_clock(A, 200_000);
    stage.check(A, look, "nil")?;
    stage.world.transfer_leader(SHARD_A, B)?;
    stage.check(B, look, "nil")?;
    stage.world.set_clocks_right();
    stage.end()
}

fn a_read_only_script_that_leaves_its_shard_goes_to_the_coordinator(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let both = "eval_ro return~redis.call('get',KEYS[1])..redis.call('get','b') 1 a";
    stage.check(A, "set a 1; set b 2", "OK")?;
    for node in 0..3 {
        let sent = stage.send(node, &format!("set a 1; {both}; set a 3; {both}"));
        expect(&stage.replies(sent)?.join(" "), "OK 12 OK 32")?;
        stage.check(node, both, "32")?;
    }
    stage.end()
}

fn a_read_only_script_waits_for_a_prepared_batch(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let look = format!("eval_ro {GET} 1 b");
    stage.check(A, &look, "nil")?;
    let (_, detained) = stage.stop_at(BatchStep::Finish, "multi; set a 1; set b 1; exec")?;
    stage.check(A, &look, "1")?;
    stage.deliver(detained);
    stage.end()
}

fn a_read_only_script_can_be_killed(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let look = format!("eval_ro {GET} 1 a");
    stage.check(A, &look, "nil")?;
    stage.world.set_round_us(500 * MILLISECOND);
    let looking = stage.send(A, &look);
    stage.pass(20)?;
    stage.check(B, "script kill", "NOTBUSY…")?;
    stage.pass(100)?;
    stage.check(B, "script kill", "OK")?;
    stage.reply(looking)?;
    stage.check(B, "script kill", "NOTBUSY…")?;
    stage.end()
}

fn cached_code_costs_no_trip_after_idleness(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, &load(1), "library")?;
    let digest = stage.ask(A, &format!("script load {INCR}"))?;
    let calls = [format!("evalsha {digest} 1 a"), "fcall count 1 a".into()];
    warm_up(&mut stage, &calls)?;
    for call in &calls {
        stage.pass(3_000)?;
        let taken = trips_of(&mut stage, call, "…")?;
        expect(&format!("{call}: {taken}"), &format!("{call}: 1/2/2"))?;
    }
    stage.end()
}

/// The node's renewals are lost, so it does not hear of the flush.
fn a_node_misses_a_script_flush_for_less_than_a_second(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    let call = format!("evalsha {} 1 a", stage.ask(A, &format!("script load {INCR}"))?);
    warm_up(&mut stage, std::slice::from_ref(&call))?;
    let lost = stage.detain(|passing| passing.from == A && passing.kind() == MessageKind::Request);
    stage.check(B, &format!("script flush; {call}"), "NOSCRIPT…")?;
    stage.pass(1_000)?;
    stage.deliver(lost);
    for node in 0..3 {
        stage.check(node, &call, "NOSCRIPT…")?;
    }
    stage.end()
}

const VERSION: &str = "fcall version 1 a";

/// A cluster in which every node has a lease on version 1.
fn leased(seed: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    stage.check(A, &load(1), "library")?;
    warm_up(&mut stage, &[VERSION.into()])?;
    Ok(stage)
}

fn a_library_changes_only_when_the_leases_on_it_have_run_out(seed: u64) -> Played {
    let mut stage = leased(seed)?;
    stage.check(A, &format!("{}; {VERSION}", load(2)), "2")?;
    warm_up(&mut stage, &[VERSION.into()])?;
    // This transaction goes through the coordinator.
    let transaction = format!("select 1; multi; {}; select 0; set a 1; exec", load(3));
    stage.check(B, &transaction, "[library OK OK]")?;
    stage.check(A, VERSION, "3")?;
    warm_up(&mut stage, &[VERSION.into()])?;
    stage.check(COORDINATOR, "function flush", "OK")?;
    stage.check(A, VERSION, "ERR Function not found")?;
    stage.end()
}

fn a_new_leader_respects_the_leases_of_the_old_one(seed: u64) -> Played {
    let mut stage = leased(seed)?;
    let lost = stage.detain(|passing| passing.from == A && passing.kind() == MessageKind::Request);
    stage.world.transfer_leader(SHARD_B, COORDINATOR)?;
    stage.check(COORDINATOR, &load(2), "library")?;
    stage.deliver(lost);
    stage.check(A, VERSION, "2")?;
    stage.end()
}

/// The change takes longer to commit than leases are paused for.
fn no_lease_is_granted_while_a_change_is_in_the_log(seed: u64) -> Played {
    let mut stage = leased(seed)?;
    let stalled = stage.world.filter(|passing| match passing.kind() {
        MessageKind::Append if is_raft_of(passing, SHARD_B) => Fate::Drop,
        _ => Fate::Pass,
    });
    let loading = stage.send(B, &load(2));
    stage.pass(2_500)?;
    let lost = stage.detain(|passing| passing.from == A && passing.kind() == MessageKind::Request);
    stage.world.unfilter(stalled);
    expect(&stage.reply(loading)?, "library")?;
    stage.deliver(lost);
    stage.check(A, VERSION, "2")?;
    stage.end()
}
