//! Generates the operations of the simulator's `queues` workload. A *job* is one client operation: steps on a key
//! group (keys with one hash tag), sent as plain commands, inside Lua scripts, or both in one transaction.

use bytes::Bytes;
use quorate_proto::Run;

use super::sent::Commands;
use crate::checker::PADDING;
use crate::cluster::is_logged_whole;
use crate::rng::Rng;

/// All messages go to this channel.
pub(super) const CHANNEL: &str = "news-of-jobs";
/// The most entries of a stream.
pub(super) const ENTRIES_MAX: usize = 12;
/// The size of an element that forces its list into the multi-row encoding.
const SPREADING_BYTES: usize = 4200;
/// A job's seed is this plus its number. No other workload has seeds this high.
pub(super) const SEEDS: u64 = 1 << 48;

/// Runs the commands in its arguments, each preceded by its word count, and then ends as its first argument says.
pub(super) const SCRIPT: &str = "local replies, at = {}, 2
while at <= #ARGV do
  local last = at + ARGV[at]
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
  at = last + 1
end
if ARGV[1] == 'Raise' then error('raised') end
while ARGV[1] == 'Loop' do end
if ARGV[1] == 'Grow' then return #string.rep('x', 4000000) end
return replies";

/// Keys that are used together: one hash tag in one database.
#[derive(Clone, Debug)]
pub(super) struct KeyGroup {
    pub(super) tag: String,
    pub(super) database: u8,
}

/// Workers block on the first two lists. The third is for the liveness phase.
pub(super) const LISTS: usize = 3;

/// One command. Lists are identified by number, and every stored value is a unique token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Publish(u64),
    Count,
    Push {
        list: usize,
        token: u64,
        is_long: bool,
    },
    Pop(usize),
    Clear(usize),
    Rank(u64),
    Add(u64),
    MakeGroup,
    Acknowledge(String),
    /// Creates a key that expires after this many milliseconds. This workload calls such a key a lease.
    Lease(u64, u64),
    /// Reads the expiry time of the key that the previous step created.
    Deadline(u64, u64),
    Release(u64),
    /// Reads the counter, or the length of one of the collections.
    Look(usize),
    /// Blocks for this many milliseconds, or forever if 0.
    Await(Source, u64),
}

/// How many different things [`Step::Look`] reads.
pub(super) const LOOKS: usize = 5;

/// What a worker waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Source {
    /// The first two lists.
    Either,
    /// The first list; the element goes to the second.
    Move,
    Last,
    Ranked,
    Stream,
}

/// How a script ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum End {
    Return,
    /// With an error. The script's writes are kept.
    Raise,
    Loop,
    Grow,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Part {
    Plain(Step),
    Script(Vec<Step>, End),
}

impl KeyGroup {
    fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{{{}}}{name}", self.tag)
    }

    fn words(&self, step: &Step) -> Vec<Bytes> {
        let key = |name: &str| self.key(name);
        let list = |list: &usize| self.key(list);
        let lease = |token: &u64| self.key(format_args!("lease{token}"));
        let line = match step {
            Step::Publish(token) => format!("publish {CHANNEL} {token}"),
            Step::Count => format!("incr {}", key("n")),
            Step::Push {
                list: to,
                token,
                is_long,
            } => {
                let padding = char::from(PADDING).to_string();
                let padding = padding.repeat(if *is_long { SPREADING_BYTES } else { 0 });
                format!("rpush {} {token}{padding}", list(to))
            }
            Step::Pop(from) => format!("lpop {}", list(from)),
            Step::Clear(which) => format!("del {}", list(which)),
            Step::Rank(token) => format!("zadd {} {token} {token}", key("z")),
            Step::Add(token) => format!("xadd {} maxlen {ENTRIES_MAX} * job {token}", key("s")),
            Step::MakeGroup => format!("xgroup create {} workers 0 mkstream", key("s")),
            Step::Acknowledge(id) => format!("xack {} workers {id}", key("s")),
            Step::Lease(token, ms) => format!("set {} held px {ms}", lease(token)),
            Step::Deadline(token, _) => format!("pexpiretime {}", lease(token)),
            Step::Release(token) => format!("del {}", lease(token)),
            Step::Look(which @ (0 | 1)) => format!("llen {}", list(which)),
            Step::Look(2) => format!("zcard {}", key("z")),
            Step::Look(3) => format!("xlen {}", key("s")),
            Step::Look(_) => format!("get {}", key("n")),
            Step::Await(source, ms) => {
                let seconds = format!("{}.{:03}", ms / 1000, ms % 1000);
                match source {
                    Source::Either => format!("blpop {} {} {seconds}", list(&0), list(&1)),
                    Source::Move => format!("blmove {} {} left right {seconds}", list(&0), list(&1)),
                    Source::Last => format!("blpop {} {seconds}", list(&2)),
                    Source::Ranked => format!("bzpopmin {} {seconds}", key("z")),
                    Source::Stream => {
                        format!(
                            "xreadgroup group workers one count 1 block {ms} streams {} >",
                            key("s")
                        )
                    }
                }
            }
        };
        let line = Bytes::from(line);
        line.split(|byte| *byte == b' ')
            .map(|word| line.slice_ref(word))
            .collect()
    }

    /// The commands of a job.
    pub(super) fn run(&self, job: usize, parts: &[Part]) -> Run {
        let mut keys: Vec<Bytes> = Vec::new();
        let mut words = |step: &Step| {
            let words = self.words(step);
            for key in words.iter().filter(|word| word.starts_with(b"{")) {
                if !keys.contains(key) {
                    keys.push(key.clone());
                }
            }
            words
        };
        let command = |part: &Part| match part {
            Part::Plain(step) => words(step),
            Part::Script(steps, end) => {
                let mut args = vec![Bytes::from(format!("{end:?}"))];
                for words in steps.iter().map(&mut words) {
                    args.push(words.len().to_string().into());
                    args.extend(words);
                }
                Commands::eval(SCRIPT, &[], &args)
            }
        };
        let commands: Vec<_> = parts.iter().map(command).collect();
        if keys.is_empty() {
            keys.push(self.key("n").into());
        }
        Run {
            keys,
            is_transaction: parts.len() > 1 || self.database == 0 && !is_logged_whole(&commands[0]),
            commands,
            watched: Vec::new(),
            seed: SEEDS + job as u64,
        }
    }
}

/// The token in the name of a key that [`Step::Lease`] created.
pub(super) fn lease_of(key: &[u8]) -> Option<u64> {
    str::from_utf8(key).ok()?.split_once("}lease")?.1.parse().ok()
}

/// A read of all that [`Step::Look`] shows.
pub(super) fn look() -> Vec<Part> {
    (0..LOOKS).map(|which| Part::Plain(Step::Look(which))).collect()
}

/// A generator of random jobs.
#[derive(Default)]
pub(super) struct JobGenerator {
    tokens: u64,
    /// The token of the newest expiring key.
    lease: u64,
}

impl JobGenerator {
    pub(super) fn token(&mut self) -> u64 {
        self.tokens += 1;
        self.tokens
    }

    /// Generates a write. A write with a script begins with a PUBLISH, by which its entry is found in the log.
    pub(super) fn write(&mut self, rng: &mut Rng) -> Vec<Part> {
        let first = Step::Publish(self.token());
        match rng.below(8) {
            0 => vec![Part::Plain(first)],
            1 | 2 => self
                .steps(rng, End::Return)
                .into_iter()
                .map(Part::Plain)
                .collect(),
            3 | 4 => {
                let mut parts = vec![Part::Plain(first), self.script(rng, Vec::new())];
                parts.extend(self.steps(rng, End::Return).into_iter().map(Part::Plain));
                if rng.one_in(3) {
                    let message = Step::Publish(self.token());
                    parts.push(self.script(rng, vec![message]));
                }
                parts
            }
            _ => vec![self.script(rng, vec![first])],
        }
    }

    fn script(&mut self, rng: &mut Rng, mut steps: Vec<Step>) -> Part {
        let end = match rng.below(16) {
            0 => End::Raise,
            1 => End::Loop,
            2 => End::Grow,
            _ => End::Return,
        };
        steps.push(Step::Count);
        for _ in 0..rng.range(1, 2) {
            steps.extend(self.steps(rng, end));
        }
        Part::Script(steps, end)
    }

    fn steps(&mut self, rng: &mut Rng, end: End) -> Vec<Step> {
        let (token, list) = (self.token(), rng.below(2) as usize);
        // The model needs the replies of some steps, and a script that raises an error returns none.
        let shows_replies = end != End::Raise;
        vec![match rng.below(20) {
            0..=5 => {
                let is_long = rng.one_in(8);
                Step::Push { list, token, is_long }
            }
            6 | 7 => Step::Pop(list),
            8 => Step::Clear(list),
            9 => Step::Rank(token),
            10 | 11 if shows_replies => Step::Add(token),
            12 => Step::MakeGroup,
            13 | 14 => {
                let ms = rng.range_log(1, 1_000);
                self.lease = token;
                return vec![Step::Lease(token, ms), Step::Deadline(token, ms)];
            }
            15 | 16 if shows_replies => Step::Release(self.lease),
            17 => Step::Look(rng.below(LOOKS as u64) as usize),
            _ => Step::Count,
        }]
    }
}
