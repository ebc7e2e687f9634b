//! Generates single Redis commands for the random programs of a differential test, from the templates in
//! `commands.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use bytes::Bytes;
use quorate_random::Rng;
use quorate_resp::{Inspected, inspect};

use super::replies::Tolerance;

/// A command's name and arguments.
pub(super) type Words = Vec<Bytes>;

/// Templates use the databases below this one.
pub(super) const DATABASES: u64 = 5;

/// The templates of each section. One with several names, such as `incr|decr K`, is listed once for each.
static SECTIONS: LazyLock<BTreeMap<&str, Vec<Template>>> = LazyLock::new(|| {
    let file = include_str!("commands.txt");
    let sections = file.split("\n[").skip(1).map(|section| {
        let (name, lines) = section.split_once("]\n").unwrap();
        let lines = lines
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        (
            name,
            lines
                .flat_map(|line| line.split("; "))
                .flat_map(Template::parse)
                .collect(),
        )
    });
    sections.collect()
});

pub(super) fn section(name: &str) -> &'static [Template] {
    &SECTIONS[name]
}

pub(super) struct Template {
    text: String,
    pub(super) tolerance: Tolerance,
}

impl Template {
    fn parse(text: &str) -> Vec<Self> {
        let marked = text.strip_prefix('~').and_then(|text| text.split_once(' '));
        let (tolerance, text) = marked.map_or((Tolerance::None, text), |(name, text)| {
            (Tolerance::named(name), text)
        });
        let (names, arguments) = text.split_at(text.find(' ').unwrap_or(text.len()));
        let with_name = |name| Self {
            text: format!("{name}{arguments}"),
            tolerance,
        };
        names.split('|').map(with_name).collect()
    }
}

#[derive(Clone, Default)]
pub(super) struct Command {
    pub(super) words: Words,
    pub(super) keys: Vec<Bytes>,
}

impl Command {
    pub(super) fn is(&self, names: &str) -> bool {
        names.split(' ').any(|name| self.words[0] == name)
    }

    pub(super) fn only_reads(&self) -> bool {
        inspect(&self.words) == Inspected::Read
    }

    pub(super) fn writes(&self) -> bool {
        matches!(inspect(&self.words), Inspected::Write(_)) || self.is("publish spublish")
    }

    pub(super) fn may_block(&self) -> bool {
        self.is("blpop brpop blmove brpoplpush blmpop bzpopmin bzpopmax bzmpop")
    }

    /// Whether ONCE takes the command outside a transaction or script.
    pub(super) fn fits_once(&self) -> bool {
        self.writes() && !self.is("flushdb flushall swapdb")
    }
}

pub(super) fn words(text: &str) -> Words {
    text.split(' ').map(|word| word.to_owned().into()).collect()
}

/// The names of the command table that must have a template, written as `get` or `xinfo|groups`.
pub(super) fn required_names() -> BTreeSet<String> {
    let reasons = section("no template").iter();
    let exempt = Vec::from_iter(reasons.flat_map(|line| line.text.split_once(": ").unwrap().1.split(' ')));
    let all = Vec::from_iter(
        quorate_resp::manual()
            .iter()
            .map(|help| help.name.to_lowercase().replace(' ', "|")),
    );
    let containers = Vec::from_iter(all.iter().filter_map(|name| Some(name.split_once('|')?.0)));
    let is_required = |name: &&String| {
        let family = name.split('|').next().unwrap();
        !containers.contains(&name.as_str()) && !exempt.contains(&name.as_str()) && !exempt.contains(&family)
    };
    all.iter().filter(is_required).cloned().collect()
}

pub(super) struct Generator {
    pub(super) rng: Rng,
    /// The keys and the database of the next commands.
    pub(super) keys: Vec<Bytes>,
    pub(super) database: u64,
    /// The number of the step that is being generated.
    pub(super) step: u64,
    /// For each section, the templates that have not been drawn since it was last used up.
    undrawn: BTreeMap<String, Vec<&'static Template>>,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            keys: Vec::new(),
            database: 0,
            step: 0,
            undrawn: BTreeMap::new(),
        }
    }

    /// Draws without replacement, so that even a short program has most commands.
    pub(super) fn draw(&mut self, name: &str) -> &'static Template {
        let undrawn = self.undrawn.entry(name.to_owned()).or_default();
        if undrawn.is_empty() {
            undrawn.extend(section(name));
        }
        undrawn.swap_remove(self.rng.below(undrawn.len() as u64) as usize)
    }

    pub(super) fn expand(&mut self, template: &Template) -> Vec<Command> {
        let (mut commands, mut key) = (Vec::new(), Bytes::new());
        for text in template.text.split(" & ") {
            let mut command = Command::default();
            for word in self.choose(text) {
                match word {
                    "K" => key = self.rng.pick(&self.keys).clone(),
                    "OTHER" => key = [b"{d}other", &self.keys[0][..]].concat().into(),
                    "SAME" => {}
                    _ => {
                        command.words.push(self.word(word));
                        continue;
                    }
                }
                command.words.push(key.clone());
                command.keys.push(key.clone());
            }
            commands.push(command);
        }
        commands
    }

    /// Resolves the choices and repetitions of one command's template.
    fn choose<'a>(&mut self, text: &'a str) -> Vec<&'a str> {
        let mut chosen = Vec::new();
        for part in text.split(' ') {
            if part.starts_with('?') && self.rng.one_in(2) {
                continue;
            }
            let choice = *self
                .rng
                .pick(&Vec::from_iter(part.trim_start_matches('?').split('|')));
            let (choice, times) = match choice.strip_prefix('*') {
                Some(repeated) if repeated.contains(char::is_uppercase) => {
                    (repeated, self.rng.range_log(1, 300))
                }
                _ => (choice, 1),
            };
            chosen.extend((0..times).flat_map(|_| choice.split(',')));
        }
        chosen
    }

    /// Replaces a placeholder other than a key. Any other word stands for itself.
    fn word(&mut self, word: &str) -> Bytes {
        const VALUES: [&[u8]; 7] = [b"", b"0", b"7", b"-3", b"text", b"a\r\nb", b"\0\xff\xfe"];
        let rng = &mut self.rng;
        Bytes::from(match word {
            // A value. The long ones spread a collection or a string over several rows.
            "V" if rng.one_in(40) => "w".repeat(70_000),
            "V" if rng.one_in(5) => "v".repeat(5_000),
            "LONG" => "v".repeat(5_000),
            "V" => return Bytes::from_static(VALUES[rng.below(7) as usize]),
            // A member, which may be too long for a key of the engine.
            "M" if rng.one_in(300) => "m".repeat(600),
            "M" => rng.range_log(1, 900).to_string(),
            // A score, an integer, a count, a coordinate, and the id of a stream's entry.
            "F" if rng.one_in(4) => rng.pick(&["inf", "-inf", "0.1", "1e20"]).to_string(),
            "F" | "N" if rng.one_in(2) => format!("-{}", rng.range_log(1, 200)),
            "F" | "N" | "C" => (rng.range_log(1, 200) - 1).to_string(),
            "X" => format!("{}.{}", rng.below(40), rng.below(1_000_000)),
            "ID" => format!("1-{}", rng.below(4)),
            // Routes take different times, so no deadline is reached during a run.
            "TTL" => format!("{}0000000", rng.range(1, 3)),
            "PTTL" => format!("{}0000000000", rng.range(1, 3)),
            "AT" => format!("{}000000000", rng.range(4, 6)),
            "PAT" => format!("{}000000000000", rng.range(4, 6)),
            // A JSON value, and a document. Long ones need several chunks.
            "J" if rng.one_in(5) => format!("\"{}\"", "j".repeat(9_000)),
            "J" => rng
                .pick(&["1", "2.5", "null", r#""text""#, r#"{"n":[7]}"#])
                .to_string(),
            "DOCUMENT" => format!(
                r#"{{"n":1,"s":"{}","a":[1,2,3],"o":{{"n":0.5,"b":true}}}}"#,
                "s".repeat(*rng.pick(&[1, 1, 9_000]))
            ),
            "DB" => rng.below(DATABASES).to_string(),
            "HOME" => self.database.to_string(),
            "MESSAGE" => format!("{}:{}", self.step, rng.below(1000)),
            // What DUMP gives for the string "10".
            "DUMP" => return Bytes::from_static(b"\x00\xc0\n\t\x00\xbem\x06\x89Z(\x00\n"),
            _ => word.to_owned(),
        })
    }
}
