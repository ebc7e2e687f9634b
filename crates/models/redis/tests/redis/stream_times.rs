//! What depends on the time in a stream: idle consumers, claims, and the memory of idempotent producers.

use super::peer::Ours;

/// Runs commands, each at its time in milliseconds, and checks that the reply contains a text.
fn play(ours: &mut Ours, steps: &[(u64, &str, &str)]) {
    for (now_ms, command, expected) in steps {
        ours.fixed_ms = Some(*now_ms);
        let reply = ours.ask(command);
        assert!(
            reply.contains(expected) && reply.is_empty() == expected.is_empty(),
            "{command} at {now_ms}: {reply}"
        );
    }
}

/// A job that removes idle consumers must not take one for idle that polls an empty stream.
#[test]
fn a_consumer_that_finds_nothing_is_inactive_but_not_idle() {
    play(
        &mut Ours::default(),
        &[
            (1000, "xgroup create s g 0 mkstream", "OK"),
            (1000, "xadd s 1 f v", "1-0"),
            (1000, "xreadgroup group g old streams s >", "1-0"),
            (5000, "xreadgroup group g old streams s >", ""),
            (5500, "xreadgroup group g new streams s >", ""),
            (
                6000,
                "xinfo consumers s g",
                "name new pending 0 idle 500 inactive -1 name old pending 1 idle 1000 inactive 5000",
            ),
        ],
    );
}

#[test]
fn entries_are_claimed_once_they_are_idle_and_the_longest_idle_first() {
    play(
        &mut Ours::default(),
        &[
            (1000, "xgroup create s g 0 mkstream", "OK"),
            (1000, "xadd s 1 f v", "1-0"),
            (1000, "xadd s 2 f v", "2-0"),
            (1000, "xreadgroup group g a streams s >", "2-0"),
            (1200, "xclaim s g b 0 1 justid", "1-0"),
            (1499, "xreadgroup group g c claim 500 streams s >", ""),
            (1500, "xadd s 3 f v", "3-0"),
            (
                1700,
                "xreadgroup group g c claim 500 streams s >",
                "s 2-0 f v 700 1 1-0 f v 500 1 3-0 f v 0 0",
            ),
            (1800, "xnack s g fail ids 2 3 1", "2"),
            (
                1800,
                "xreadgroup group g d claim 500 streams s >",
                "s 3-0 f v 1800 1 1-0 f v 1800 2",
            ),
        ],
    );
}

#[test]
fn a_message_is_recognized_until_its_time_is_over() {
    play(
        &mut Ours::default(),
        &[
            (1000, "xadd s idmp p a * f v", "1000-0"),
            (9000, "xadd s idmp q a * f v", "9000-0"),
            (100_999, "xadd s idmp p a * f w", "1000-0"),
            (
                100_999,
                "xinfo stream s",
                "pids-tracked 2 iids-tracked 2 iids-added 2 iids-duplicates 1",
            ),
            (101_000, "xinfo stream s", "pids-tracked 1 iids-tracked 1"),
            (101_000, "xadd s idmp p a * f v", "101000-0"),
            (
                101_000,
                "xinfo stream s",
                "pids-tracked 2 iids-tracked 2 iids-added 3",
            ),
        ],
    );
}

#[test]
fn producers_that_come_and_go_and_acknowledged_claims_leave_no_rows() {
    let mut ours = Ours::default();
    ours.ask("xgroup create s g 0 mkstream");
    let mut sizes = Vec::new();
    for second in 1..=900 {
        ours.fixed_ms = Some(1000 * second);
        let id = ours.ask(&format!("xadd s maxlen 5 idmpauto producer{second} * f v"));
        assert!(ours.ask("xreadgroup group g c claim 1 streams s >").contains(&id));
        assert_eq!(ours.ask(&format!("xack s g {id}")), "1");
        sizes.push(ours.bytes());
    }
    let most = |sizes: &[usize]| sizes.iter().copied().max().unwrap();
    assert!(most(&sizes[600..]) < most(&sizes[..300]) * 3 / 2, "{sizes:?}");
}
