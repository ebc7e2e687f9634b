//! Random documents and conditions, and what a condition means. This knows nothing of indexes, and shares no code with them.

use std::fmt::Write as _;

use quorate_random::Rng;

/// Words with their stems. Two are stop words, and one is longer than a posting holds.
const WORDS: [(&str, &str); 12] = [
    ("run", "run"),
    ("running", "run"),
    ("runs", "run"),
    ("dog", "dog"),
    ("dogs", "dog"),
    ("dot", "dot"),
    ("cat", "cat"),
    ("catalog", "catalog"),
    ("été", "été"),
    ("the", "the"),
    ("with", "with"),
    ("LONG", "LONG"),
];
const TAGS: [&str; 6] = ["red", "Red", "dark red", "a-b", "blue", "LONG"];
const NUMBERS: [f64; 7] = [-1e9, -2.5, 0.0, 1.0, 2.0, 2.5, 1e300];
const PLACES: [(f64, f64); 5] = [
    (13.4, 52.5),
    (13.5, 52.6),
    (179.95, 0.0),
    (-179.95, 0.05),
    (20.0, 85.0),
];
pub(super) const DIMENSIONS: usize = 3;

/// The fields `title`, `body`, `tags`, `price`, `place` and `vector`.
#[derive(Clone, Default, Debug)]
pub(super) struct Document {
    pub(super) texts: [Option<Vec<&'static str>>; 2],
    pub(super) tags: Option<Vec<&'static str>>,
    pub(super) price: Option<f64>,
    pub(super) place: Option<(f64, f64)>,
    pub(super) vector: Option<[f32; DIMENSIONS]>,
}

#[derive(Debug)]
pub(super) enum Condition {
    /// With the field, if it is not any.
    Word(Option<usize>, &'static str),
    Phrase(Option<usize>, Vec<&'static str>),
    Prefix(&'static str),
    Suffix(&'static str),
    Fuzzy(&'static str),
    Tags(Vec<&'static str>),
    TagPrefix(&'static str),
    /// Each bound with whether it is excluded.
    Range((f64, bool), (f64, bool)),
    Near((f64, f64), f64),
    HasNoTags,
    Within([f32; DIMENSIONS], f32),
    Not(Box<Condition>),
    Optional(Box<Condition>),
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

pub(super) fn spelled(word: &str) -> String {
    word.replace("LONG", &"catx".repeat(80))
}

fn some<T: Copy>(random: &mut Rng, from: &[T], most: u64) -> Vec<T> {
    (0..=random.below(most)).map(|_| *random.pick(from)).collect()
}

fn is_stop_word(word: &str) -> bool {
    matches!(word, "the" | "with")
}

pub(super) fn vector(random: &mut Rng) -> [f32; DIMENSIONS] {
    std::array::from_fn(|_| random.below(9) as f32 / 2.0 - 2.0)
}

/// Exact, because the elements are halves.
pub(super) fn distance(one: [f32; DIMENSIONS], other: [f32; DIMENSIONS]) -> f32 {
    one.iter()
        .zip(other)
        .map(|(one, other)| (one - other) * (one - other))
        .sum()
}

impl Document {
    pub(super) fn random(random: &mut Rng) -> Self {
        fn mostly<T>(random: &mut Rng, make: impl FnOnce(&mut Rng) -> T) -> Option<T> {
            (!random.one_in(5)).then(|| make(random))
        }
        Self {
            texts: [3, 8]
                .map(|most| mostly(random, |random| some(random, &WORDS.map(|(word, _)| word), most))),
            tags: mostly(random, |random| some(random, &TAGS, 3)),
            price: mostly(random, |random| *random.pick(&NUMBERS)),
            place: mostly(random, |random| *random.pick(&PLACES)),
            vector: mostly(random, vector),
        }
    }

    /// Its words without stop words, each with its field.
    fn words(&self) -> Vec<(usize, &'static str)> {
        let words = self
            .texts
            .iter()
            .enumerate()
            .flat_map(|(field, text)| text.iter().flatten().map(move |word| (field, *word)));
        words.filter(|(_, word)| !is_stop_word(word)).collect()
    }

    fn has_word(&self, fits: impl Fn(&str) -> bool) -> bool {
        self.words().iter().any(|(_, word)| fits(&spelled(word)))
    }
}

impl Condition {
    pub(super) fn random(random: &mut Rng, dialect: u8, depth: u32) -> Self {
        let words = Vec::from_iter(
            WORDS
                .iter()
                .map(|(word, _)| *word)
                .filter(|word| !is_stop_word(word)),
        );
        let field = [None, Some(0), Some(1)][random.below(3) as usize];
        let bound = |random: &mut Rng| (*random.pick(&NUMBERS), random.one_in(3));
        let inner = |random: &mut Rng| Self::random(random, dialect, depth - 1);
        match random.below(if depth == 0 { 12 } else { 24 }) {
            0 | 1 => Self::Word(field, random.pick(&words)),
            2 => Self::Phrase(field, some(random, &words, 3)),
            3 => Self::Prefix(random.pick(&["do", "run", "cat", "catxc"])),
            4 => Self::Suffix(random.pick(&["og", "ing", "atx"])),
            5 => Self::Fuzzy(random.pick(&["dog", "cot", "éte"])),
            6 => Self::Tags(some(random, &TAGS, 2)),
            7 => Self::TagPrefix(random.pick(&["re", "dark", "cat"])),
            8 => Self::Near(
                *random.pick(&PLACES),
                *random.pick(&[1.0, 20.0, 5000.0, 30_000.0]),
            ),
            9 if dialect > 1 => Self::HasNoTags,
            10 if dialect > 1 => Self::Within(vector(random), random.below(12) as f32),
            9..12 => Self::Range(bound(random), bound(random)),
            12..15 => Self::Not(Box::new(inner(random))),
            15 => Self::Optional(Box::new(inner(random))),
            16..20 => Self::All((0..2 + random.below(2)).map(|_| inner(random)).collect()),
            _ => Self::Any((0..2 + random.below(2)).map(|_| inner(random)).collect()),
        }
    }

    /// The query. Its vectors are added to `vectors`, as the parameters `v0`, `v1` and so on.
    pub(super) fn text(&self, vectors: &mut Vec<[f32; DIMENSIONS]>) -> String {
        let scope = |field: &Option<usize>| field.map_or("", |field| ["@title:", "@body:"][field]);
        let tag = |tag: &&str| spelled(tag).replace('-', "\\-");
        let mut all = |parts: &[Self], between| {
            Vec::from_iter(parts.iter().map(|part| part.text(vectors))).join(between)
        };
        let text = match self {
            Self::Word(field, word) => format!("{}{}", scope(field), spelled(word)),
            Self::Phrase(field, words) => format!("{}\"{}\"", scope(field), spelled(&words.join(" "))),
            Self::Prefix(text) => format!("{text}*"),
            Self::Suffix(text) => format!("*{text}"),
            Self::Fuzzy(text) => format!("%{text}%"),
            Self::Tags(tags) => format!("@tags:{{{}}}", Vec::from_iter(tags.iter().map(tag)).join(" | ")),
            Self::TagPrefix(text) => format!("@tags:{{{text}*}}"),
            Self::Range(low, high) => {
                [low, high]
                    .iter()
                    .fold("@price:[".to_owned(), |mut text, (number, is_out)| {
                        write!(text, " {}{number:e}", if *is_out { "(" } else { "" }).unwrap();
                        text
                    })
                    + "]"
            }
            Self::Near((longitude, latitude), km) => format!("@place:[{longitude} {latitude} {km} km]"),
            Self::HasNoTags => "ismissing(@tags)".to_owned(),
            Self::Not(inner) => format!("-{}", inner.text(vectors)),
            Self::Optional(inner) => format!("~{}", inner.text(vectors)),
            Self::All(parts) => all(parts, " "),
            Self::Any(parts) => all(parts, " | "),
            Self::Within(vector, radius) => {
                vectors.push(*vector);
                format!("@vector:[VECTOR_RANGE {radius} $v{}]", vectors.len() - 1)
            }
        };
        format!("({text})")
    }

    pub(super) fn holds(&self, document: &Document) -> bool {
        let stem = |word: &str| WORDS.iter().find(|(own, _)| *own == word).unwrap().1;
        let is_in = |scope: &Option<usize>, field: &usize| scope.is_none_or(|scope| scope == *field);
        let mut tags = document
            .tags
            .iter()
            .flatten()
            .map(|tag| spelled(tag).to_lowercase());
        match self {
            Self::Word(scope, word) => document
                .words()
                .iter()
                .any(|(field, own)| is_in(scope, field) && stem(own) == stem(word)),
            Self::Phrase(scope, words) => (document.words().windows(words.len())).any(|own| {
                own.iter()
                    .zip(words)
                    .all(|((field, own), word)| is_in(scope, field) && own == word)
            }),
            Self::Prefix(text) => document.has_word(|word| word.starts_with(text)),
            Self::Suffix(text) => document.has_word(|word| word.ends_with(text)),
            Self::Fuzzy(text) => document.has_word(|word| is_one_edit_away(word, text)),
            Self::Tags(wanted) => {
                tags.any(|tag| wanted.iter().any(|wanted| spelled(wanted).to_lowercase() == tag))
            }
            Self::TagPrefix(text) => tags.any(|tag| tag.starts_with(text)),
            Self::Range((low, is_low_out), (high, is_high_out)) => document.price.is_some_and(|price| {
                (price > *low || price == *low && !is_low_out)
                    && (price < *high || price == *high && !is_high_out)
            }),
            Self::Near(center, km) => document
                .place
                .is_some_and(|place| kilometres(place, *center) <= *km),
            Self::HasNoTags => document.tags.is_none(),
            Self::Within(center, radius) => document
                .vector
                .is_some_and(|vector| distance(vector, *center) <= *radius),
            Self::Not(inner) => !inner.holds(document),
            Self::Optional(_) => true,
            Self::All(parts) => parts.iter().all(|part| part.holds(document)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(document)),
        }
    }
}

fn is_one_edit_away(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|word| Vec::from_iter(word.chars()));
    let same = one
        .iter()
        .zip(&other)
        .take_while(|(one, other)| one == other)
        .count();
    let rest = |word: &[char], skipped: usize| word.get(same + skipped..).unwrap_or_default().to_vec();
    [(0, 1), (1, 0), (1, 1)]
        .into_iter()
        .any(|(own, others)| rest(&one, own) == rest(&other, others))
}

/// By the angle between the two points as unit vectors.
fn kilometres(one: (f64, f64), other: (f64, f64)) -> f64 {
    let [one, other] = [one, other].map(|(longitude, latitude)| {
        let (longitude, latitude) = (longitude.to_radians(), latitude.to_radians());
        [
            latitude.cos() * longitude.cos(),
            latitude.cos() * longitude.sin(),
            latitude.sin(),
        ]
    });
    6372.8
        * one
            .iter()
            .zip(other)
            .map(|(one, other)| one * other)
            .sum::<f64>()
            .clamp(-1.0, 1.0)
            .acos()
}
