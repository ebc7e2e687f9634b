//! Sends each command to Quorate and to Redis, and compares the replies by the command's rule. Random picks and scans
//! are verified with further commands.

use std::collections::BTreeSet;

use quorate_testing::parity::{Rule, is_alike, rule_of};
use quorate_testing::resp::{Reply, encode};

use super::Pair;

pub(crate) struct Beside {
    pair: Pair,
    pub(crate) compared: u64,
    pub(crate) refused: u64,
}

type Side = fn(&mut Pair, &[u8]) -> Vec<u8>;
const OURS: Side = Pair::ask_ours;
const REDIS: Side = Pair::ask_redis;

pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl Beside {
    pub(crate) fn new(pair: Pair) -> Self {
        Self {
            pair,
            compared: 0,
            refused: 0,
        }
    }

    /// The replies differ in the version and the client's id.
    pub(crate) fn choose_protocol(&mut self, protocol: &str) {
        let [ours, theirs] = [OURS, REDIS].map(|side| self.ask(side, &words(&["hello", protocol])).kind());
        assert_eq!(ours, theirs);
    }

    pub(crate) fn run(&mut self, command: &[String]) {
        let [ours, theirs] = [OURS, REDIS].map(|side| self.ask(side, command));
        self.compare(command, &ours, &theirs);
        match rule_of(&command[0]) {
            _ if ours == theirs => {}
            Some(Rule::Membership) => self.check_picks(command, &ours, &theirs),
            Some(Rule::FullScan) => {
                assert_eq!(self.scan(OURS, command), self.scan(REDIS, command), "{command:?}")
            }
            _ => {}
        }
    }

    pub(crate) fn transaction(&mut self, queued: Vec<Vec<String>>, end: &str) {
        let all = [vec![words(&["multi"])], queued, vec![words(&[end])]].concat();
        let [mut ours, mut theirs] = [OURS, REDIS].map(|side| self.ask_all(side, &all));
        let ends = (ours.pop().unwrap(), theirs.pop().unwrap());
        assert_eq!(ours, theirs, "{all:?}");
        self.compare_each(&all[1..], &ends.0, &ends.1);
    }

    /// Runs commands in one Lua script, which declares only the first key.
    #[allow(dead_code, reason = "only real nodes have an interpreter")]
    pub(crate) fn script(&mut self, commands: &[Vec<String>]) {
        const SOURCE: &str = "local replies, at = {}, 1
            while at <= #ARGV do
                replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
                at = at + 1 + ARGV[at]
            end
            return replies";
        let key = commands.iter().flatten().find(|word| word.starts_with('{'));
        let mut eval = words(&["eval", SOURCE, "1", key.map_or("none", String::as_str)]);
        for command in commands {
            eval.push(command.len().to_string());
            eval.extend_from_slice(command);
        }
        let [ours, theirs] = [OURS, REDIS].map(|side| self.ask(side, &eval));
        self.compare_each(commands, &ours, &theirs);
    }

    /// Compares the replies of a transaction or a script.
    fn compare_each(&mut self, commands: &[Vec<String>], ours: &Reply, theirs: &Reply) {
        match (ours, theirs) {
            (Reply::Aggregate(header, ours), Reply::Aggregate(other, theirs)) if header == other => {
                for ((command, ours), theirs) in commands.iter().zip(ours).zip(theirs) {
                    self.compare(command, ours, theirs);
                }
            }
            _ => assert_eq!(ours, theirs, "{commands:?}"),
        }
    }

    /// Watches one of a command's keys while it runs.
    pub(crate) fn watch(&mut self, command: &[String]) {
        let keys: Vec<_> = command.iter().filter(|word| word.starts_with('{')).collect();
        let Some(key) = keys.get(self.compared as usize % keys.len().max(1)) else {
            return;
        };
        // The first time, Redis stores the estimate of a PFCOUNT, which is a read here. And it misses that a BITFIELD
        // which overflows makes its string longer.
        if command[0] == "pfcount" || command[0] == "bitfield" && command.contains(&"fail".to_owned()) {
            self.run(command);
        }
        self.run(&words(&["watch", key]));
        self.run(command);
        let empty = [words(&["multi"]), words(&["exec"])];
        let [ours, theirs] = [OURS, REDIS].map(|side| self.ask_all(side, &empty).remove(1));
        assert_eq!(ours, theirs, "EXEC after WATCH {key} and {command:?}");
    }

    fn compare(&mut self, command: &[String], ours: &Reply, theirs: &Reply) {
        self.compared += 1;
        self.refused += u64::from(theirs.kind() == b'-');
        assert!(
            is_alike(&command[0], ours, theirs, self.pair.age()),
            "command {}: {command:?}\n   ours: {ours:?}\n  redis: {theirs:?}",
            self.compared
        );
    }

    /// What we have picked must be in Redis's collection, with the same value, and only once unless the count is negative.
    fn check_picks(&mut self, command: &[String], ours: &Reply, theirs: &Reply) {
        let (name, picked) = (command[0].as_str(), ours.texts());
        let key = command.get(1).map_or("", String::as_str);
        if name == "spop" {
            // Redis goes on with our choice.
            self.ask(REDIS, &[words(&["sadd", key]), theirs.texts()].concat());
            let count = picked.len().to_string();
            let removed = self.ask(REDIS, &[words(&["srem", key]), picked].concat());
            return assert_eq!(removed.texts(), [count], "{command:?}");
        }
        let (all, width) = match (name, command.len()) {
            ("randomkey", _) => (words(&["keys", "*"]), 1),
            ("srandmember", _) => (words(&["smembers", key]), 1),
            ("hrandfield", 4) => (words(&["hgetall", key]), 2),
            ("hrandfield", _) => (words(&["hkeys", key]), 1),
            (_, 4) => (words(&["zrange", key, "0", "-1", "withscores"]), 2),
            _ => (words(&["zrange", key, "0", "-1"]), 1),
        };
        let all = self.ask(REDIS, &all).texts();
        let distinct: BTreeSet<_> = picked.chunks(width).collect();
        assert!(distinct.is_subset(&all.chunks(width).collect()), "{command:?}");
        let may_repeat = command.get(2).is_some_and(|count| count.starts_with('-'));
        assert!(
            may_repeat || distinct.len() * width == picked.len(),
            "{command:?}"
        );
    }

    /// What all pages of a scan have.
    fn scan(&mut self, side: Side, command: &[String]) -> BTreeSet<Vec<String>> {
        let (cursor, width) = match command[0].as_str() {
            "scan" => (1, 1),
            "sscan" => (2, 1),
            _ => (2, 2),
        };
        let (mut command, mut all) = (command.to_vec(), BTreeSet::new());
        loop {
            let mut page = self.ask(side, &command).texts();
            command[cursor] = page.remove(0);
            // Redis writes a score with 17 digits if its set has ever been large.
            for score in page
                .iter_mut()
                .skip(1)
                .step_by(2)
                .filter(|_| command[0] == "zscan")
            {
                *score = score.parse::<f64>().expect("a score").to_string();
            }
            all.extend(page.chunks(width).map(<[_]>::to_vec));
            if command[cursor] == "0" {
                return all;
            }
        }
    }

    fn ask(&mut self, side: Side, command: &[String]) -> Reply {
        self.ask_all(side, &[command.to_vec()]).remove(0)
    }

    fn ask_all(&mut self, side: Side, commands: &[Vec<String>]) -> Vec<Reply> {
        let encoded = |command: &Vec<String>| encode(&Vec::from_iter(command.iter().map(String::as_bytes)));
        let request: Vec<u8> = commands.iter().flat_map(encoded).collect();
        let bytes = side(&mut self.pair, &request);
        let mut rest = &bytes[..];
        let replies = commands.iter().map(|_| Reply::read(&mut rest)).collect();
        assert!(rest.is_empty(), "more than one reply for each of {commands:?}");
        replies
    }
}
