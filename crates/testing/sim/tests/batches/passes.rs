//! Scripted tests of the round trips that cross-shard transactions take, and of those that take very many (C14).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). A *pass*
//! is one execution on the rows that have been fetched so far. Codes such as C14 name rules in `docs/internals/rules.md`.

use std::cell::Cell;
use std::rc::Rc;

use quorate_sim::script::BatchStep::LockSlots;
use quorate_sim::script::{Fate, MILLISECOND};
use quorate_sim::{Setup, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, Stage, asks, expect};

scenes! {
    a_transaction_takes_no_trip_to_confirm_clocks
    a_key_does_not_expire_before_the_clock_of_its_leader
    the_undeclared_keys_of_a_known_script_take_no_trip
    a_wrong_prediction_changes_no_result
    a_listing_with_a_pattern_hides_no_key_from_later_ones
    a_long_chain_lets_others_pass
    a_chain_that_changes_between_its_time_slices_is_read_again
    a_chain_that_takes_longer_than_the_request_timeout_ends
}

/// Takes an id from the counter `a`, stores it in `b`, and counts the calls in a key that is named after it.
const ADD_JOB: &str = "eval local~id=redis.call('incr','a')redis.call('set','b',id)return~id*10+redis.call('incr','job:'..id) 2 a b";

/// Follows the keys from `link:0` on, and replies with the name of the last one.
const FOLLOW: &str =
    "eval local~k='0'while~1~do~local~n=redis.call('get','link:'..k)if~not~n~then~return~k~end~k=n~end 2 a b";
const LINKS: u64 = 150;

/// One trip for the locks, two for Prepare, one for Decide, and one to reach the coordinator from another node.
fn a_transaction_takes_no_trip_to_confirm_clocks(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.world.set_clocks_right();
    for (node, trips) in [(A, "5"), (COORDINATOR, "4")] {
        let ((), taken) = stage.count_trips(|stage| stage.check(node, "mset a 1 b 1", "OK"))?;
        expect(&taken.to_string(), trips)?;
    }
    stage.end()
}

/// The first answer is so slow that it cannot show the coordinator's clock to be ahead, and the votes are quick. So the
/// batch takes the coordinator's time, by which `b` has expired, and must wait until its leader agrees within 10 ms.
fn a_key_does_not_expire_before_the_clock_of_its_leader(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.world.set_clocks_right();
    stage.world.jump_wall_clock(COORDINATOR, 55);
    stage.pass(200)?;
    for (transaction, reply) in [
        ("multi; get a; get b; exec", "[nil nil]"),
        ("multi; get f; dbsize; exec", "[nil 0]"),
    ] {
        let expires_us = stage.world.now_us() + 200 * MILLISECOND;
        stage.check(B, "set b 1 px 200", "OK")?;
        let hold = stage.detain(|passing| asks(passing, LockSlots));
        let sent = stage.send(COORDINATOR, transaction);
        stage
            .world
            .run_for(expires_us - 40 * MILLISECOND - stage.world.now_us())?;
        stage.deliver(hold);
        expect(&stage.reply(sent)?, reply)?;
        let early_ms = expires_us.saturating_sub(stage.world.now_us()) / MILLISECOND;
        expect(&format!("{} ms early", early_ms.saturating_sub(12)), "0 ms early")?;
    }
    stage.end()
}

/// The undeclared key is in the shard of `b`, so each round trip of a batch is a request to that shard.
fn the_undeclared_keys_of_a_known_script_take_no_trip(seed: u64) -> Played {
    let mut stage = Stage::steady(Setup::new(3), seed)?;
    stage.world.set_clocks_right();
    let requests = Rc::new(Cell::new(0));
    let counted = Rc::clone(&requests);
    stage.world.filter(move |passing| {
        counted.update(|count| count + u32::from(passing.to == B && asks(passing, LockSlots)));
        Fate::Pass
    });
    for (reply, trips) in [("11", "2"), ("21", "1"), ("31", "1"), ("41", "1")] {
        stage.check(A, &ADD_JOB.replace("job:", "{f}job:"), reply)?;
        expect(&requests.take().to_string(), trips)?;
    }
    stage.end()
}

/// The coordinator does not see the writes of single keys, so its values are stale.
fn a_wrong_prediction_changes_no_result(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.check(A, ADD_JOB, "11")?;
    for (write, reply) in [("set a 7", "81"), ("set job:9 5", "96"), ("del a", "12")] {
        stage.ask(B, write)?;
        stage.check(A, ADD_JOB, reply)?;
    }
    stage.check(A, "mget a b job:2", "[1 1 nil]")?;
    stage.end()
}

/// A scan notes runs of deleted rows in order to skip them later. With a pattern it does not see the keys between them.
fn a_listing_with_a_pattern_hides_no_key_from_later_ones(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    // Only a long run of deleted rows is skipped, so few keys stay between them.
    let gone = String::from_iter((0..200).map(|nth| format!(" gone{nth} 1")));
    let kept = String::from_iter((0..5).map(|nth| format!(" kept{nth} 1")));
    stage.check(A, &format!("mset{gone}{kept}"), "OK")?;
    let delete = "for~_,key~in~ipairs(redis.call('keys','gone*'))do~redis.call('del',key)end";
    let count = "return{#redis.call('keys','gone*'),#redis.call('keys','kept*')}";
    stage.check(A, &format!("eval {delete}~{count} 2 a b"), "[0 5]")?;
    stage.end()
}

/// A cluster whose messages are delayed. With 3 ms, [`FOLLOW`] takes about a second.
fn stage_with_chain(seed: u64, delay_ms: u64) -> Result<Stage, Violation> {
    let mut setup = Setup::new(3);
    setup
        .plan
        .transactions
        .get_or_insert_default()
        .limits
        .request_timeout_ms = 5_000;
    let mut stage = Stage::steady(setup, seed)?;
    let links = String::from_iter((0..LINKS).map(|at| format!(" link:{at} {}", at + 1)));
    stage.check(A, &format!("mset{links}"), "OK")?;
    stage.world.filter(move |_| Fate::Delay(delay_ms * MILLISECOND));
    Ok(stage)
}

/// Another transaction, and a write of a locked key, end while the chain is still under way. A later transaction of the
/// chain's own connection does not.
fn a_long_chain_lets_others_pass(seed: u64) -> Played {
    let mut stage = stage_with_chain(seed, 3)?;
    let chain = stage.send(A, FOLLOW);
    let later = stage.send_more(chain, "mset link:0 end c 1");
    stage.pass(30)?;
    let write = stage.send(B, "set b 4");
    expect(&stage.reply(write)?, "OK")?;
    expect(&stage.is_answered(chain).to_string(), "false")?;
    stage.check(B, INCREMENT, "[1 5]")?;
    expect(&stage.is_answered(chain).to_string(), "false")?;
    expect(&stage.reply(chain)?, &LINKS.to_string())?;
    expect(&stage.reply(later)?, "OK")?;
    stage.end()
}

/// The transaction cuts the chain in a part that has been read, and extends it at its end. So no state has the longer chain.
fn a_chain_that_changes_between_its_time_slices_is_read_again(seed: u64) -> Played {
    let mut stage = stage_with_chain(seed, 3)?;
    let chain = stage.send(A, FOLLOW);
    stage.pass(60)?;
    stage.check(B, &format!("mset link:2 cut link:{LINKS} longer"), "OK")?;
    expect(&stage.reply(chain)?, "cut")?;
    stage.end()
}

/// O8. Another attempt would only begin anew.
fn a_chain_that_takes_longer_than_the_request_timeout_ends(seed: u64) -> Played {
    let mut stage = stage_with_chain(seed, 25)?;
    let chain = stage.send(A, FOLLOW);
    stage.pass(5_500)?;
    expect(&stage.is_answered(chain).to_string(), "false")?;
    expect(&stage.reply(chain)?, &LINKS.to_string())?;
    stage.end()
}
