//! Each batch of garbage collection (a *sweep*) touches the same number of rows, however many tombstones the
//! earlier batches have left. In the commands for `fill`, `#` stands for a running number.

use quorate_proto::Token;

use super::shard::Shard;

#[test]
fn the_last_batch_costs_what_the_first_does() {
    for (database, fill, end) in [
        (0, "sadd k #", "del k"),
        (0, "rpush k #", "ltrim k 1 0"),
        (0, "zadd k # #", "zremrangebyrank k 0 -1"),
        (1, "hset k # v", "pexpire k 5"),
        (1, "sadd k #", "flushdb"),
        (1, "set # v", "flushdb"),
        (1, "set # v px 5", "ping"),
    ] {
        let mut shard = Shard::in_database(database);
        shard.sweep();
        shard.fill(fill, 12_000);
        shard.run(end);
        shard.has_cost_at_most(10, end);
        shard.now_ms = 10;
        while shard.sweep() {
            shard.has_cost_at_most(5300, fill);
        }
        assert_eq!(shard.rows(), 0, "{fill}");
    }
}

#[test]
fn a_search_does_not_pass_over_what_was_swept() {
    let large = "v".repeat(5000);
    for database in [0, 1] {
        let mut shard = Shard::in_database(database);
        for number in 0..500 {
            shard.run(&format!("rpush {number} {large};pexpire {number} 1"));
            shard.now_ms += 1;
            if database == 0 {
                shard.run(&format!("del {number}"));
            }
            while shard.sweep() {}
            shard.has_cost_at_most(40, "a short life");
        }
        assert_eq!(shard.rows(), 0);
    }
}

#[test]
fn more_marks_than_a_leader_remembers_are_all_swept() {
    for database in [0, 1] {
        let mut shard = Shard::in_database(database);
        shard.fill("sadd lives #", 200);
        shard.sweep();
        shard.fill(&format!("rpush # {};del #", "v".repeat(5000)), 700);
        let ticks = (0..).take_while(|_| shard.sweep()).count();
        assert!(ticks < 20, "{ticks} ticks");
        assert_eq!(shard.rows(), 201);
    }
}

#[test]
fn a_deadline_before_those_that_were_swept_is_found() {
    let mut shard = Shard::in_database(1);
    for now_ms in [1000, 10] {
        shard.now_ms = now_ms;
        shard.run("set k v px 5");
        assert!(!shard.sweep());
        shard.now_ms += 5;
        assert!(shard.sweep());
        assert_eq!(shard.rows(), 0);
    }
}

#[test]
fn a_count_does_not_pass_over_what_was_swept() {
    for database in [0, 1] {
        let mut shard = Shard::in_database(database);
        shard.upgrade();
        shard.run("set stays v px 9000");
        // The second time, the clock has gone back.
        for now_ms in [1000, 10] {
            shard.now_ms = now_ms;
            shard.fill("set # v px 5", 3000);
            shard.now_ms += 10;
            loop {
                assert_eq!(shard.probe(vec!["dbsize".into()]), [Token::Int(1)]);
                if !shard.sweep() && !shard.sweep_keys() {
                    break;
                }
            }
            for (name, rows) in [("dbsize", 6), ("keys", 25), ("scan", 25)] {
                shard.cost();
                assert_eq!(shard.probe(vec![name.into()]).len(), 1);
                shard.has_cost_at_most(rows, name);
            }
        }
    }
}
