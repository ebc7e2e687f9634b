//! A *step* of a random test program, which must give the same replies on every shape of cluster: one command,
//! transaction or script, perhaps under ONCE (Quorate's prefix for exactly-once writes).

use bytes::Bytes;
use quorate_random::Rng;

use super::commands::{Command, Words, words};
use super::replies::{Tolerance, show_command};

/// Runs the commands in ARGV, each of which follows the number of its words, and returns their replies.
pub(super) const SCRIPT: &str = "local replies, at = {}, 1 while ARGV[at] do local last = at + ARGV[at] \
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last)) at = last + 1 end return replies";

/// The features that a step can use. Each must occur together with each [`Path`](super::coverage::Path).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Feature {
    Transaction,
    Script,
    Once,
    /// A ONCE write is sent again.
    Retry,
    /// ONCE STATUS.
    Status,
    /// A ONCE write is refused, because its number is cancelled, used or acknowledged.
    Refusal,
    Watch,
    BrokenWatch,
    Wait,
    /// Several clients write the same keys.
    Contention,
    Blocked,
    OtherDatabase,
    EmptyKey,
    LongValue,
    Message,
    /// A cached key changes.
    Invalidation,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Wrapper {
    #[default]
    None,
    Transaction,
    /// [`SCRIPT`], called by EVAL, EVALSHA or FCALL. It declares at most so many of its keys.
    Script {
        call: &'static str,
        declared: usize,
        prefers_read_only: bool,
    },
    /// A script whose source shows that it uses only its declared keys.
    LiteralScript,
    ScriptInTransaction,
}

impl Wrapper {
    pub(super) fn draw_script(rng: &mut Rng) -> Self {
        match rng.below(10) {
            0 => Self::LiteralScript,
            1 => Self::ScriptInTransaction,
            _ => Self::Script {
                call: ["eval", "evalsha", "evalsha", "fcall"][rng.below(4) as usize],
                declared: *rng.pick(&[0, 1, usize::MAX, usize::MAX]),
                prefers_read_only: !rng.one_in(3),
            },
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Step {
    /// Unique in its program, and its sequence number under ONCE.
    pub(super) id: u64,
    pub(super) database: u64,
    /// What is sent. Words such as `$session` stand for values that differ between clusters.
    pub(super) lines: Vec<Words>,
    /// The commands inside the wrapper. Empty if the step was not made from templates.
    pub(super) commands: Vec<Command>,
    pub(super) wrapper: Wrapper,
    pub(super) tolerance: Tolerance,
    pub(super) features: Vec<Feature>,
    /// A step without which this one makes no sense: the write that it retries, or the push that it waits for.
    pub(super) needs: Option<u64>,
    /// Whether its values are too large for the simulator's scripts.
    pub(super) is_large: bool,
}

impl Step {
    pub(super) fn new(id: u64, database: u64, commands: Vec<Command>, wrapper: Wrapper) -> Self {
        let bare = || Vec::from_iter(commands.iter().map(|command| command.words.clone()));
        let transaction = |lines| [vec![words("multi")], lines, vec![words("exec")]].concat();
        let lines = match wrapper {
            Wrapper::None => bare(),
            Wrapper::Transaction => transaction(bare()),
            Wrapper::Script {
                call,
                declared,
                prefers_read_only,
            } => {
                let is_read_only = prefers_read_only && commands.iter().all(Command::only_reads);
                vec![script(
                    call,
                    if is_read_only { "_ro" } else { "" },
                    declared,
                    &commands,
                )]
            }
            Wrapper::LiteralScript => vec![literal_script(&commands)],
            Wrapper::ScriptInTransaction => transaction(vec![script("evalsha", "", usize::MAX, &commands)]),
        };
        let features = [
            (
                Feature::Transaction,
                matches!(wrapper, Wrapper::Transaction | Wrapper::ScriptInTransaction),
            ),
            (
                Feature::Script,
                !matches!(wrapper, Wrapper::None | Wrapper::Transaction),
            ),
            (Feature::OtherDatabase, database > 0),
            (Feature::EmptyKey, keys_of(&commands).any(|key| key.is_empty())),
            (
                Feature::LongValue,
                lines.iter().flatten().any(|word| word.len() > 4096),
            ),
            (
                Feature::Message,
                commands.iter().any(|command| command.is("publish spublish")),
            ),
        ];
        let features = features
            .iter()
            .filter_map(|(feature, is_used)| is_used.then_some(*feature))
            .collect();
        Self {
            id,
            database,
            lines,
            commands,
            wrapper,
            features,
            ..Self::default()
        }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(super) fn fits_once(&self) -> bool {
        match self.wrapper {
            Wrapper::None => self.commands.last().is_some_and(Command::fits_once),
            _ => self.commands.iter().any(Command::writes),
        }
    }

    pub(super) fn put_under_once(&mut self) {
        let prefix = words(&format!("once $session {}", self.id));
        self.lines.last_mut().unwrap().splice(..0, prefix);
        self.features.push(Feature::Once);
    }

    /// The ONCE STATUS of this write. It names the first key, or all keys of a command that has a status for each.
    pub(super) fn status(&self) -> Words {
        let count = match self.wrapper {
            Wrapper::None if self.commands[0].is("mset del unlink") => usize::MAX,
            Wrapper::Script { declared: 0, .. } => 0,
            _ => 1,
        };
        let mut keys = Vec::from_iter(keys_of(&self.commands).take(count));
        // A write without keys goes to slot 0, which is that of the empty key.
        keys.resize(keys.len().max(1), Bytes::new());
        [words(&format!("once status $session {}", self.id)), keys].concat()
    }

    /// The keys whose values a tracking client may cache after this step.
    pub(super) fn read_keys(&self) -> impl Iterator<Item = &Bytes> {
        let reads = self.commands.iter().filter(|command| command.only_reads());
        reads.flat_map(|command| &command.keys)
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let lines = Vec::from_iter(self.lines.iter().map(|line| show_command(line)));
        write!(
            f,
            "step {}, database {}: {}",
            self.id,
            self.database,
            lines.join("; ")
        )
    }
}

/// The keys that commands name. The channel of SPUBLISH counts as one.
fn keys_of(commands: &[Command]) -> impl Iterator<Item = Bytes> {
    let named = commands.iter().flat_map(|command| {
        if command.is("spublish") {
            &command.words[1..2]
        } else {
            &command.keys[..]
        }
    });
    named.cloned()
}

fn script(call: &str, suffix: &str, declared: usize, commands: &[Command]) -> Words {
    let name = match call {
        "eval" => "$script".to_owned(),
        "evalsha" => "$digest".to_owned(),
        _ => format!("run{suffix}"),
    };
    let keys = Vec::from_iter(keys_of(commands).take(declared));
    let mut line = [words(&format!("{call}{suffix} {name} {}", keys.len())), keys].concat();
    for command in commands {
        line.push(command.words.len().to_string().into());
        line.extend_from_slice(&command.words);
    }
    line
}

fn literal_script(commands: &[Command]) -> Words {
    // Lua limits the arguments of a call in the source.
    if commands.iter().any(|command| command.words.len() > 100) {
        return script("eval", "", usize::MAX, commands);
    }
    let (keys, mut arguments, mut source) = (Vec::from_iter(keys_of(commands)), Vec::new(), String::new());
    for command in commands {
        source += &format!("redis.pcall('{}'", command.words[0].escape_ascii());
        for word in &command.words[1..] {
            if let Some(at) = keys.iter().position(|key| key == word) {
                source += &format!(",KEYS[{}]", at + 1);
            } else {
                arguments.push(word.clone());
                source += &format!(",ARGV[{}]", arguments.len());
            }
        }
        source += "),";
    }
    [
        words(&format!("eval return{{{source}}} {}", keys.len())),
        keys,
        arguments,
    ]
    .concat()
}
