//! Commands whose behavior was corrected in a later cluster version. Old log entries keep the first behavior.

use quorate_model_redis::commands;
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

use super::peer::Ours;
use super::{Beside, line};

fn ask(ours: &mut Ours, text: &str) -> Vec<String> {
    let mut args = line(text);
    commands::correct(&mut args);
    Reply::read(&mut &ours.run(&args, Resp::Two)[..]).texts()
}

/// Redis 7.0 is wrong here, so the entries are counted.
#[test]
fn the_lag_is_what_a_group_has_left_to_read() {
    for seed in 0..100 {
        let (mut ours, mut rng, deletes) = (Ours::default(), Rng::new(seed), seed % 2 == 1);
        ask(&mut ours, "xgroup create s g 0 mkstream");
        for id in 1..100u64 {
            let command = match rng.below(10) {
                0 => format!("xtrim s maxlen {}", rng.below(8)),
                1 | 2 => format!("xreadgroup group g c count {} streams s >", 1 + rng.below(3)),
                3 if deletes => format!("xdel s {}", id.saturating_sub(rng.below(8))),
                _ => format!("xadd s {id} f v"),
            };
            ask(&mut ours, &command);
            let info = ask(&mut ours, "xinfo groups s");
            let field = |name: &str| info.iter().skip_while(|text| *text != name).nth(1);
            let left = ask(
                &mut ours,
                &format!("xrange s ({} +", field("last-delivered-id").unwrap()),
            )
            .len()
                / 3;
            // As in Redis, it may be unknown after XDEL.
            assert!(
                field("lag").map_or(deletes, |lag| *lag == left.to_string()),
                "seed {seed}, {command}: {left}, {info:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn long_members_that_begin_alike_are_in_the_order_of_redis() {
    let (mut beside, start) = (Beside::new(Resp::Two), "m".repeat(512));
    let mut run = |text: &str| beside.run(&line(&text.replace('~', &start)));
    run("zadd z 0 a 0 ~ 0 z");
    (0..200).for_each(|number| run(&format!("zadd z 0 ~{number} 0 n~{number}")));
    let commands = "zrevrange z 3 9; zrank z ~17; zrevrank z ~17; zrangebylex z [~12 (~3; zrevrangebylex z [~5 [~; \
                    zlexcount z (~ [~150; zrangebyscore z 0 0 limit 7 3; zrevrangebyscore z 0 0 limit 7 3; zpopmin z 4; \
                    zpopmax z 4; zmpop 1 z min; bzpopmin z 0; bzpopmax z 0; bzmpop 0 1 z max; zremrangebyrank z 5 9; \
                    zremrangebylex z [~4 [~5; zrangestore o z 2 6; zrange o 0 -1; sort z by nosort limit 0 5; zrange z 0 -1";
    commands.split("; ").for_each(run);
}
