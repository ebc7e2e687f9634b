//! A short command cannot cause an unbounded reply or unbounded work.

use quorate_proto::Token;

use super::shard::Shard;

fn is_error(token: &Token, part: &str) -> bool {
    matches!(token, Token::Error(text) if String::from_utf8_lossy(text).contains(part))
}

#[test]
fn replies_that_repeat_a_value_are_refused() {
    let mut shard = Shard::in_database(1);
    let large = "v".repeat(4 << 20);
    shard.run(&format!(
        "sadd s {large};hset h f {large};zadd z 1 {large};set k {large};rpush l {large}"
    ));
    for line in ["srandmember s", "hrandfield h", "zrandmember z"] {
        assert!(is_error(
            &shard.ask(&format!("{line} -9223372036854775807"))[0],
            "at least -1048576"
        ));
        assert!(is_error(&shard.ask(&format!("{line} -100000"))[0], "64 MiB"));
    }
    for (line, again) in [("hmget h", " f"), ("mget", " k"), ("sort l alpha", " get #")] {
        assert!(is_error(
            &shard.ask(&(line.to_owned() + &again.repeat(100_000)))[0],
            "64 MiB"
        ));
    }
    // The commands of a transaction share the limit, and one that is refused changes nothing.
    let replies = shard.ask(&("get k;".repeat(16) + "lpop l;smembers s;llen l"));
    assert!(matches!(replies[15], Token::Bulk(_)));
    assert!(replies[16..18].iter().all(|reply| is_error(reply, "64 MiB")));
    assert_eq!(replies[18..], [Token::Int(1)]);
}

#[test]
fn the_longest_member_comes_back() {
    let longest = "v".repeat(64 << 20);
    for (add, take) in [
        ("sadd k", "spop k"),
        ("zadd k 1", "zpopmin k"),
        ("rpush k", "lpop k 1"),
    ] {
        let mut shard = Shard::default();
        shard.run(&format!("{add} {longest}"));
        assert!(shard.run(take) == [longest.as_str()], "{take}");
    }
}

#[track_caller]
fn assert_refused(token: &Token, why: &str) {
    assert!(
        matches!(token, Token::Error(text) if text.escape_ascii().to_string().contains(why)),
        "{token:?}"
    );
}

#[test]
fn a_transaction_writes_a_bounded_amount_but_one_value_any_number_of_times() {
    // With chunks these commands would write next to nothing.
    let mut shard = Shard::of_old_forms(0);
    let replies = shard.ask(&["setbit same 8388607 1"; 300].join(";"));
    assert_eq!(replies.last(), Some(&Token::Int(1)));
    let others: Vec<_> = (0..300).map(|n| format!("setbit key{n} 8388607 1")).collect();
    let replies = shard.ask(&others.join(";"));
    assert_eq!(replies[255], Token::Int(0));
    assert_refused(&replies[256], "256 MiB");
    assert_eq!(shard.run("exists key256;setbit key256 0 1"), ["0", "0"]);
}

#[test]
fn a_transaction_writes_no_less_in_chunks_and_still_a_bounded_amount() {
    let copies = Vec::from_iter((0..400).map(|n| format!("copy k {{k}}{n}"))).join(";");
    let [old, new] = [Shard::of_old_forms(0), Shard::default()].map(|mut shard| {
        shard.run(&format!("set k {}", "v".repeat((1 << 20) - 100)));
        let replies = shard.ask(&["setbit k 77 1;setbit k 77 0"; 150].join(";"));
        assert_eq!(replies.last(), Some(&Token::Int(1)));
        shard
            .ask(&copies)
            .iter()
            .position(|reply| is_error(reply, "256 MiB"))
    });
    assert_eq!((old, new), (Some(257), Some(384)));
}

#[test]
fn short_commands_cannot_ask_for_endless_work() {
    let mut shard = Shard::default();
    shard.run(&format!("sadd s {};setbit b 8388607 1", "a".repeat(40_000)));
    shard.run(&format!("setbit {{l}}b 8388607 1;rpush l{}", " b".repeat(2000)));
    for (line, why) in [
        ("sort l by {l}* alpha".into(), "1 GiB"),
        (format!("sunionstore to{}", " s".repeat(20_000)), "repetitions"),
        (
            format!("zunionstore to 20000{}", " s".repeat(20_000)),
            "repetitions",
        ),
        (format!("bitop or to{}", " b".repeat(2000)), "1 GiB"),
        (format!("sscan s 0 match *{}b", "[a]".repeat(20_000)), "matching"),
    ] {
        assert_refused(&shard.ask(&line)[0], why);
    }
}
