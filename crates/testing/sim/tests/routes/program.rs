//! Generates a random program for several clients whose results do not depend on timing.
//!
//! A program is a sequence of rounds. In a round each client sends one pipeline, and all do so at the same time. Each has
//! a set of keys to itself, so every interleaving gives the same replies. The sets share their slots, so the clients still
//! meet in log entries, batches and locks. They pass to other clients between rounds, who then invalidate cached values and
//! retry the ONCE writes of their predecessors.
//!
//! Many paths through the cluster are taken only by a run of similar commands. So each round draws a narrow [`Mix`] (swarm
//! testing).

use bytes::Bytes;

use super::commands::{Command, DATABASES, Generator, Words, section, words};
use super::replies::Tolerance;
use super::step::{Feature, Step, Wrapper};

pub(super) const CLIENTS: usize = 5;
/// The clients below this one use RESP3 and track keys. The others use RESP2.
pub(super) const TRACKING_CLIENTS: usize = 3;
/// The slots of the tags `a`, `e` and `b`. The first two are in one shard unless a split parts them.
pub(super) const TAG_SLOTS: [u16; 3] = [15495, 15363, 3300];

/// The last database, which templates do not name.
pub(super) const BUSY_DATABASE: u64 = DATABASES;

const ROUNDS: u64 = 20;
/// Sections of `commands.txt`. Those with many commands come more often.
const TYPES: [&str; 16] = [
    "string",
    "string",
    "number",
    "number",
    "hash",
    "hash",
    "list",
    "list",
    "set",
    "sorted set",
    "sorted set",
    "equal scores",
    "geo",
    "hyperloglog",
    "stream",
    "stream",
];
/// The sections of a program's last rounds. Some tests replay a seed that once failed, so the rounds before must not change.
const LATER_TYPES: [&str; 6] = ["json", "json", "json", "bloom", "bloom", "valkey"];
const LATER_ROUNDS: u64 = 5;

#[derive(Clone)]
pub(super) struct Round {
    /// Seeds what a route does during the round.
    pub(super) seed: u64,
    /// The database that an operator may move meanwhile, or 0.
    pub(super) database: u64,
    /// The mean time between two steps of a client. With 0, a pipeline arrives in one piece.
    pub(super) gap_us: u64,
    /// Each of these steps blocks on a connection of its own before the pipelines begin, and is served by one of them.
    pub(super) blocked: Vec<Step>,
    /// By client.
    pub(super) pipelines: Vec<Vec<Step>>,
}

impl Round {
    /// Whether a client writes to the queue of the blocked ones.
    pub(super) fn is_producer(&self, client: usize) -> bool {
        self.pipelines[client]
            .iter()
            .any(|step| self.blocked.iter().any(|wait| wait.needs == Some(step.id)))
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.pipelines.iter().flatten().chain(&self.blocked)
    }
}

/// What the pipelines of a round consist of. The shares are percentages.
struct Mix {
    database: u64,
    other_databases: u64,
    transactions: u64,
    scripts: u64,
    once: u64,
    whole_reads: u64,
    /// A section of `commands.txt` that is used beside that of the data type, and its share.
    extra: (&'static str, u64),
    /// Indexes into the result of [`keys_of`].
    keys: &'static [usize],
}

pub(super) fn generate(seed: u64) -> Vec<Round> {
    let mut writer = Writer {
        generator: Generator::new(seed),
        once_writes: Default::default(),
        types: ["string"; CLIENTS],
        choices: &TYPES,
    };
    let mut program = Vec::from(writer.busy_database());
    program.extend((0..ROUNDS).map(|number| writer.round(number)));
    program.extend(
        [0, 1]
            .into_iter()
            .flat_map(|database| writer.undeclared_reads(database)),
    );
    writer.choices = &LATER_TYPES;
    writer.types = std::array::from_fn(|set| ["json", "bloom"][set % 2]);
    program.extend((0..LATER_ROUNDS).map(|number| writer.round(number)));
    program
}

/// The keys of one set and data type: two in one slot, one in a slot nearby, one far away, and an unusual one.
fn keys_of(set: usize, data_type: &str) -> [Bytes; 5] {
    let name = format!("{}{set}", data_type.replace(' ', "-"));
    let unusual = match set {
        0 if data_type != "large" => Bytes::new(),
        1 => format!("{name}{}", "k".repeat(2_000)).into(),
        _ => [b"\0\xff\r\n{}", name.as_bytes()].concat().into(),
    };
    let tagged = |tag| Bytes::from(format!("{tag}{name}"));
    [
        tagged("{a}"),
        tagged("{a}2"),
        tagged("{e}"),
        tagged("{b}"),
        unusual,
    ]
}

struct Writer {
    generator: Generator,
    /// For each set of keys, the ONCE writes that may be retried.
    once_writes: [Vec<Step>; CLIENTS],
    /// For each set of keys, the data type that is in use.
    types: [&'static str; CLIENTS],
    /// The data types that a set of keys can change to.
    choices: &'static [&'static str],
}

impl Writer {
    fn percent(&mut self, share: u64) -> bool {
        self.generator.rng.below(100) < share
    }

    fn round(&mut self, number: u64) -> Round {
        const KEYS: [&[usize]; 5] = [&[0, 1], &[0, 1, 2], &[0, 2, 4], &[0, 3], &[0, 1, 2, 3, 4]];
        let rng = &mut self.generator.rng;
        let is_exclusive = number % 5 == 4;
        let (transactions, scripts) = *rng.pick(&[(0, 0), (20, 20), (20, 20), (70, 0), (0, 60), (0, 100)]);
        let extra = *rng.pick(&[
            ("any type", 0),
            ("any type", 25),
            ("any type", 25),
            ("renames", 70),
        ]);
        let mix = Mix {
            database: if rng.one_in(2) {
                0
            } else {
                rng.range(1, DATABASES - 1)
            },
            other_databases: *rng.pick(&[0, 0, 25]),
            transactions,
            scripts,
            once: *rng.pick(&[0, 0, 30, 100]),
            whole_reads: *rng.pick(&[5, 5, 40]),
            extra: if is_exclusive { ("all keys", 50) } else { extra },
            keys: KEYS[rng.below(5) as usize],
        };
        let gap_us = *rng.pick(&[0, 0, 0, 1_000, 4_000]);
        let mut round = Round {
            seed: rng.next_u64(),
            database: mix.database,
            gap_us,
            blocked: Vec::new(),
            pipelines: vec![Vec::new(); CLIENTS],
        };
        let first = rng.below(CLIENTS as u64) as usize;
        // One queue at most: blocked clients are not served between eight pushes that wait together.
        let set_with_queue = (!is_exclusive && !rng.one_in(3)).then(|| rng.below(CLIENTS as u64) as usize);
        for set in 0..if is_exclusive { 1 } else { CLIENTS } {
            let mut steps = self.pipeline(set, &mix);
            if set_with_queue == Some(set) {
                let at = self.generator.rng.below(steps.len() as u64) as usize;
                steps.splice(at..at, self.queue(&mix, &mut round.blocked));
            }
            if is_exclusive && self.percent(40) {
                let flush = self.generator.draw("flushes");
                let commands = self.generator.expand(flush);
                steps.insert(steps.len() / 2, self.wrap(commands, &mix));
            }
            if self.percent(mix.once / 3) {
                steps.extend(self.refused_once(set));
            }
            round.pipelines[(first + set) % CLIENTS] = steps;
        }
        round
    }

    /// Two rounds in a database of their own. The first fills it, and in the second scripts rename its values without a
    /// pause. A move then takes many steps, and values keep crossing the border of what it has copied.
    fn busy_database(&mut self) -> [Round; 2] {
        let (mut fills, mut renames) = (vec![Vec::new(); CLIENTS], vec![Vec::new(); CLIENTS]);
        for client in 0..CLIENTS {
            let mut keys = Vec::from_iter((0..6).map(|nth| Bytes::from(format!("{client}-{nth}"))));
            for key in &keys {
                self.generator.keys = vec![key.clone()];
                let fill = self.generator.draw("many rows");
                let commands = self.generator.expand(fill);
                fills[client].push(Step::new(self.next_id(), BUSY_DATABASE, commands, Wrapper::None));
            }
            for _ in 0..24 {
                let (id, key) = (self.next_id(), &mut keys[self.generator.rng.below(6) as usize]);
                let rename = on_key(&format!("rename {id}"), key);
                *key = id.to_string().into();
                let script = Wrapper::draw_script(&mut self.generator.rng);
                renames[client].push(Step::new(id, BUSY_DATABASE, vec![rename], script));
            }
        }
        [(0, fills), (BUSY_DATABASE, renames)].map(|(database, pipelines)| Round {
            seed: self.generator.rng.next_u64(),
            database,
            gap_us: 10_000,
            blocked: Vec::new(),
            pipelines,
        })
    }

    /// Two rounds. In the first, all clients' scripts read keys that they do not declare, and in the second these keys
    /// change. In other rounds a client almost always names such a key too, which would hide that a read is not tracked.
    fn undeclared_reads(&mut self, database: u64) -> [Round; 2] {
        let (mut reads, mut writes) = (vec![Vec::new(); CLIENTS], vec![Vec::new(); CLIENTS]);
        for client in 0..CLIENTS {
            for _ in 0..self.generator.rng.range(2, 5) {
                let id = self.next_id();
                let [named, hidden] = ["named", "hidden"].map(|name| Bytes::from(format!("{{a}}{name}{id}")));
                let script = Wrapper::Script {
                    call: "evalsha",
                    declared: 1,
                    prefers_read_only: false,
                };
                let commands = vec![on_key("incr", &named), on_key("get", &hidden)];
                reads[client].push(Step::new(id, database, commands, script));
                let write = Step::new(
                    self.next_id(),
                    database,
                    vec![on_key("incr", &hidden)],
                    Wrapper::None,
                );
                writes[(client + 1) % CLIENTS].push(write);
            }
        }
        [reads, writes].map(|pipelines| Round {
            seed: self.generator.rng.next_u64(),
            database,
            gap_us: 0,
            blocked: Vec::new(),
            pipelines,
        })
    }

    fn pipeline(&mut self, set: usize, mix: &Mix) -> Vec<Step> {
        if mix.scripts == 0 && self.percent(3) {
            self.types[set] = "large";
        } else if self.types[set] == "large" || self.percent(60) {
            self.types[set] = *self.generator.rng.pick(self.choices);
        }
        let (data_type, mut steps) = (self.types[set], Vec::new());
        let (fill, read) = (&section(data_type)[0], &section(data_type)[1]);
        let keys = Vec::from_iter(mix.keys.iter().map(|at| keys_of(set, data_type)[*at].clone()));
        self.generator.database = mix.database;
        for key in &keys {
            if key.is_empty() {
                // All data types share this key.
                steps.push(self.wrap(vec![on_key("del", key)], mix));
            }
            if self.percent(70) {
                self.generator.keys = vec![key.clone()];
                let commands = self.generator.expand(fill);
                steps.push(self.wrap(commands, mix));
            }
        }
        self.generator.keys = keys;
        for _ in 0..self.generator.rng.range(4, 14) {
            let strays = self.percent(mix.other_databases);
            self.generator.database = if strays {
                self.generator.rng.below(DATABASES)
            } else {
                mix.database
            };
            let step = self.step(data_type, mix);
            if step.has(Feature::Once) && !step.commands.iter().any(Command::may_block) {
                self.once_writes[set].push(step.clone());
            }
            steps.push(step);
            if self.percent(mix.once / 2) {
                steps.extend(self.retry(set));
            }
            if self.percent(6) {
                steps.push(self.special());
            }
        }
        // The client caches this value, and the set's next client may change it.
        let commands = self.generator.expand(read);
        steps.push(self.wrap(commands, mix));
        steps
            .iter_mut()
            .for_each(|step| step.is_large = data_type == "large");
        steps
    }

    /// One command, or a transaction or script with a few.
    fn step(&mut self, data_type: &str, mix: &Mix) -> Step {
        let mut commands = Vec::new();
        loop {
            let template = if self.percent(mix.whole_reads) {
                &section(data_type)[1]
            } else if self.percent(mix.extra.1) {
                self.generator.draw(mix.extra.0)
            } else {
                self.generator.draw(data_type)
            };
            let (more, tolerance) = (self.generator.expand(template), template.tolerance);
            if tolerance != Tolerance::None {
                // A tolerance covers a whole step, so other commands must not share it.
                return Step {
                    tolerance,
                    ..self.wrap(more, mix)
                };
            }
            commands.extend(more);
            if !self.percent((mix.transactions + mix.scripts) / 3) {
                return self.wrap(commands, mix);
            }
        }
    }

    fn wrap(&mut self, commands: Vec<Command>, mix: &Mix) -> Step {
        let wrapper = if self.percent(mix.scripts) {
            Wrapper::draw_script(&mut self.generator.rng)
        } else if commands.len() > 1 || self.percent(mix.transactions) {
            Wrapper::Transaction
        } else {
            Wrapper::None
        };
        let mut step = Step::new(self.next_id(), self.generator.database, commands, wrapper);
        if step.fits_once() && self.percent(mix.once) {
            step.put_under_once();
        }
        step
    }

    fn next_id(&mut self) -> u64 {
        self.generator.step += 1;
        self.generator.step
    }

    /// A step that is sent as it is.
    fn verbatim(&mut self, feature: Feature, lines: Vec<Words>) -> Step {
        Step {
            id: self.next_id(),
            database: self.generator.database,
            lines,
            features: vec![feature],
            ..Step::default()
        }
    }

    /// Sends a ONCE write again, or asks for its status. Mostly the write is recent, and so may still be in flight.
    fn retry(&mut self, set: usize) -> Option<Step> {
        let age = self.generator.rng.range_log(1, 12) as usize;
        let write = self.once_writes[set].iter().rev().take(age).next_back()?.clone();
        let step = if self.percent(60) {
            self.verbatim(Feature::Retry, write.lines)
        } else {
            self.verbatim(Feature::Status, vec![write.status()])
        };
        Some(Step {
            database: write.database,
            tolerance: write.tolerance,
            needs: Some(write.id),
            ..step
        })
    }

    /// A ONCE write that must be refused. It ends its pipeline, because later commands may be refused with it.
    fn refused_once(&mut self, set: usize) -> Vec<Step> {
        // ACK frees older replies, so each set has a session of its own for this.
        let (session, seq) = (format!("$session{set}"), 2 * self.next_id());
        let key = format!("{{b}}once{set}");
        let before = match self.generator.rng.below(3) {
            0 => format!("once status {session} {seq} {key}"),
            1 => format!("once {session} {seq} lpush {key} other"),
            _ => format!("once {session} {0} ack {0} lpush {key} later", seq + 1),
        };
        let lines = [before, format!("once {session} {seq} rpush {key} refused")];
        lines
            .map(|line| self.verbatim(Feature::Refusal, vec![words(&line)]))
            .into()
    }

    /// A step that no template can express.
    fn special(&mut self) -> Step {
        let key = self.generator.rng.pick(&self.generator.keys).clone();
        let [watch, delete, expire] =
            ["watch", "del", "expireat 7000000000"].map(|text| on_key(text, &key).words);
        let [multi, exec] = ["multi", "exec"].map(words);
        match self.generator.rng.below(8) {
            0 => self.verbatim(Feature::Watch, vec![watch, multi, expire, exec]),
            1 => {
                let set = on_key("set 1", &key).words;
                self.verbatim(
                    Feature::BrokenWatch,
                    vec![watch, set, delete, multi, expire, exec],
                )
            }
            2 => self.verbatim(
                Feature::Transaction,
                vec![watch, words("unwatch"), multi, delete, words("discard")],
            ),
            3 => self.verbatim(Feature::Transaction, vec![multi, delete, words("get"), exec]),
            4 | 5 => {
                let wait = words(if self.percent(70) {
                    "wait $followers 0"
                } else {
                    "waitaof 1 $followers 0"
                });
                self.verbatim(Feature::Wait, vec![wait])
            }
            // All clients compete for these two counters. Their order does not show, but a lost or partial update does.
            _ => {
                let script = "return(redis.call('incr',KEYS[1])-redis.call('incr','{b}shared'))";
                self.verbatim(
                    Feature::Contention,
                    vec![words(&format!("eval {script} 1 {{a}}shared"))],
                )
            }
        }
    }

    /// Blocks one or two clients on a new queue, and returns writes to it that serve them sooner or later.
    fn queue(&mut self, mix: &Mix, blocked: &mut Vec<Step>) -> Vec<Step> {
        let rng = &mut self.generator.rng;
        let (kind, tag) = (
            *rng.pick(&["list", "list", "sorted set", "stream", "group"]),
            *rng.pick(&["{a}", "{b}"]),
        );
        let (waits, clients) = *rng.pick(&[("waits", 1), ("waits", 2), ("waits alone", 1)]);
        self.generator.keys = vec![format!("{tag}queue{}", self.generator.step).into()];
        self.generator.database = mix.database;
        let (writes, mut steps) = (format!("{kind} writes"), Vec::new());
        for _ in 0..self.generator.rng.range(2, 5) {
            let template = self.generator.draw(&writes);
            let commands = self.generator.expand(template);
            steps.push(self.wrap(commands, mix));
        }
        for _ in 0..clients {
            let commands = self.generator.expand(section(&writes).last().unwrap());
            let push = self.wrap(commands, mix);
            let template = self.generator.draw(&format!("{kind} {waits}"));
            let commands = self.generator.expand(template);
            let mut wait = Step::new(self.next_id(), mix.database, commands, Wrapper::None);
            if wait.fits_once() && self.percent(mix.once) {
                wait.put_under_once();
            }
            wait.features.push(Feature::Blocked);
            blocked.push(Step {
                needs: Some(push.id),
                ..wait
            });
            steps.push(push);
        }
        steps
    }
}

/// The command `text`, with a key as its first argument.
pub(super) fn on_key(text: &str, key: &Bytes) -> Command {
    let mut words = words(text);
    words.insert(1, key.clone());
    Command {
        words,
        keys: vec![key.clone()],
    }
}
