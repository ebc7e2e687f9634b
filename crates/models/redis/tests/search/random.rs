//! Seeded writes, queries, splits and merges. Every answer must be that of a scan over all documents (`naive`), and the same
//! on one shard as on several. In the end each index must equal one that is built anew.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_random::Rng;
use quorate_request::SLOTS;

use super::naive::{Condition, Document, distance, spelled, vector};
use super::shards::{Shards, texts, words};

/// A document with the deadlines of its key and of its title.
#[derive(Clone, Default)]
struct Stored {
    document: Document,
    deadline_ms: Option<u64>,
    title_deadline_ms: Option<u64>,
    /// Whether its price is no number, which keeps it out of the index.
    is_faulty: bool,
}

struct World {
    random: Rng,
    is_json: bool,
    /// The first has one shard.
    clusters: [Shards; 2],
    keys: BTreeMap<String, Stored>,
}

impl World {
    fn schema(&self) -> String {
        let fields = [
            "title TEXT WEIGHT 2",
            "body TEXT",
            "tags TAG INDEXMISSING",
            "price NUMERIC",
            "place GEO",
        ];
        let fields = fields
            .into_iter()
            .chain(["vector VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2"]);
        let field = |field: &str| match self.is_json {
            true => format!("$.{} AS {field}", field.split(' ').next().unwrap()),
            false => field.to_owned(),
        };
        format!(
            "ON {} PREFIX 1 doc: SCHEMA {}",
            if self.is_json { "JSON" } else { "HASH" },
            Vec::from_iter(fields.map(field)).join(" ")
        )
    }

    fn send(&mut self, words: Vec<Bytes>) -> Vec<String> {
        let [one, several] = self
            .clusters
            .each_mut()
            .map(|cluster| texts(&cluster.send(words.clone())));
        assert_eq!(one, several, "{words:?} on {:?}", self.clusters[1].borders);
        assert!(
            !one[0].starts_with('-') || one[0].parse::<f64>().is_ok(),
            "{words:?}: {one:?}"
        );
        one
    }

    fn run(&mut self, line: &str) -> Vec<String> {
        self.send(words(line))
    }

    fn key(&mut self) -> String {
        match self.random.below(200) {
            number @ ..10 => format!("other:{number}"),
            number @ ..30 => format!("doc:{{same}}{number}"),
            number => format!("doc:{number}"),
        }
    }

    fn put(&mut self, key: String) {
        let (document, is_faulty) = (Document::random(&mut self.random), self.random.one_in(20));
        let (quote, between) = if self.is_json {
            ("\"", "\",\"")
        } else {
            ("", " , ")
        };
        let list = |text: String| if self.is_json { format!("[{text}]") } else { text };
        let quoted = |text: String| format!("{quote}{}{quote}", spelled(&text));
        let numbers = document
            .vector
            .map(|vector| vector.map(|element| element.to_string()).join(","));
        let values = [
            (
                "title",
                document.texts[0]
                    .as_ref()
                    .map(|words| quoted(words.join(" ").to_uppercase().replace("LONG", &spelled("LONG")))),
            ),
            (
                "body",
                document.texts[1].as_ref().map(|words| quoted(words.join(", "))),
            ),
            (
                "tags",
                document
                    .tags
                    .as_ref()
                    .map(|tags| list(quoted(tags.join(between)))),
            ),
            (
                "price",
                if is_faulty {
                    Some(quoted("dear".into()))
                } else {
                    document.price.map(|price| format!("{price:e}"))
                },
            ),
            (
                "place",
                document
                    .place
                    .map(|(longitude, latitude)| quoted(format!("{longitude},{latitude}"))),
            ),
            (
                "vector",
                numbers.map(|numbers| {
                    if self.is_json {
                        list(numbers)
                    } else {
                        format!("f:{numbers}")
                    }
                }),
            ),
            // With a long value, a hash has a row for each field.
            ("rest", Some(quoted("x".repeat(*self.random.pick(&[1, 1, 5000]))))),
        ];
        let values = values
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)));
        if self.is_json {
            let members = Vec::from_iter(values.map(|(name, value)| format!("\"{name}\":{value}")));
            self.run(&format!("JSON.SET {key} $ `{{{}}}`", members.join(",")));
        } else {
            let pairs = Vec::from_iter(values.map(|(name, value)| format!("{name} `{value}`")));
            self.run(&format!("HSET {key} {}", pairs.join(" ")));
        }
        let stored = Stored {
            document,
            is_faulty,
            ..Stored::default()
        };
        self.keys.insert(key, stored);
    }

    fn write(&mut self) {
        let (key, at_ms) = (self.key(), self.clusters[0].now_ms + 1 + self.random.below(300));
        let Some(mut stored) = self.keys.remove(&key) else {
            self.run(&format!("DEL {key}"));
            return self.put(key);
        };
        match self.random.below(8) {
            0 => return drop(self.run(&format!("DEL {key}"))),
            1 => return drop(self.run(&format!("SET {key} text"))),
            2 => {
                self.run(&format!("PEXPIREAT {key} {at_ms}"));
                stored.deadline_ms = Some(at_ms);
            }
            3 if !self.is_json && stored.document.texts[0].is_some() => {
                self.run(&format!("HPEXPIREAT {key} {at_ms} FIELDS 1 title"));
                stored.title_deadline_ms = Some(at_ms);
            }
            3 | 4 => {
                self.run(&if self.is_json {
                    format!("JSON.SET {key} $.price 2")
                } else {
                    format!("HSET {key} price 2")
                });
                (stored.document.price, stored.is_faulty) = (Some(2.0), false);
            }
            5 => {
                let moved = vector(&mut self.random);
                let numbers = moved.map(|element| element.to_string()).join(",");
                self.run(&if self.is_json {
                    format!("JSON.SET {key} $.vector [{numbers}]")
                } else {
                    format!("HSET {key} vector f:{numbers}")
                });
                stored.document.vector = Some(moved);
            }
            6 if key.contains("{same}") => {
                let to = format!(
                    "{}:{{same}}{}",
                    self.random.pick(&["doc", "other"]),
                    10 + self.random.below(20)
                );
                self.run(&format!("RENAME {key} {to}"));
                return drop(self.keys.insert(to, stored));
            }
            _ => {
                self.run(&format!("DEL {key}"));
                return self.put(key);
            }
        }
        self.keys.insert(key, stored);
    }

    /// Nothing removes what expires, so queries have to hide it.
    fn pass_time(&mut self) {
        let now_ms = self.clusters[0].now_ms + self.random.below(20);
        self.clusters
            .iter_mut()
            .for_each(|cluster| cluster.now_ms = now_ms);
        self.keys
            .retain(|_, stored| stored.deadline_ms.is_none_or(|deadline_ms| deadline_ms > now_ms));
        for stored in self.keys.values_mut() {
            if stored
                .title_deadline_ms
                .take_if(|deadline_ms| *deadline_ms <= now_ms)
                .is_some()
            {
                stored.document.texts[0] = None;
            }
        }
    }

    fn reshape(&mut self) {
        let cluster = &mut self.clusters[1];
        if self.random.one_in(2) {
            cluster.known = cluster.borders.clone();
        }
        let border = match &cluster.borders[1..] {
            inner if self.random.below(6) < inner.len() as u64 => *self.random.pick(inner),
            _ => self.random.range(1, u64::from(SLOTS) - 1) as u16,
        };
        cluster.toggle_border(border);
    }

    fn query(&mut self) {
        let dialect = 1 + self.random.below(2) as u8;
        let depth = self.random.below(4) as u32;
        let (condition, mut vectors) = (
            Condition::random(&mut self.random, dialect, depth),
            vec![vector(&mut self.random)],
        );
        let text = condition.text(&mut vectors);
        let parameter = |(nth, vector): (usize, &[f32; 3])| {
            format!(
                " v{nth} f:{}",
                vector.map(|element| element.to_string()).join(",")
            )
        };
        let options = format!(
            "DIALECT {dialect} PARAMS {}{}",
            2 * vectors.len(),
            String::from_iter(vectors.iter().enumerate().map(parameter))
        );
        let indexed = self
            .keys
            .iter()
            .filter(|(key, stored)| key.starts_with("doc:") && !stored.is_faulty);
        let matches = indexed.filter(|(_, stored)| condition.holds(&stored.document));
        let mut matches = Vec::from_iter(matches.map(|(key, stored)| (key.clone(), stored.document.clone())));
        let (offset, count) = (self.random.below(3) as usize, *self.random.pick(&[0, 1, 5, 300]));
        let page = |total: usize, keys: &[(String, Document)]| {
            let keys = keys.iter().skip(offset).take(count).map(|(key, _)| key.clone());
            Vec::from_iter([total.to_string()].into_iter().chain(keys))
        };
        let search = |query: &str, more: &str| {
            format!("FT.SEARCH index `{query}` {more} LIMIT {offset} {count} {options}")
        };
        let (line, expected) = match self.random.below(6) {
            0 => {
                let sign = *self.random.pick(&[1.0, -1.0]);
                let place =
                    |document: &Document| document.price.map_or(f64::INFINITY, |price| sign * price + 0.0);
                matches.sort_by(|one, other| place(&one.1).total_cmp(&place(&other.1)));
                let order = if sign > 0.0 { "ASC" } else { "DESC" };
                (
                    search(&text, &format!("NOCONTENT SORTBY price {order}")),
                    page(matches.len(), &matches),
                )
            }
            1 | 2 if dialect > 1 => {
                let nearest = *self.random.pick(&[1, 4, 20]);
                matches.retain(|(_, document)| document.vector.is_some());
                matches.sort_by_key(|(_, document)| distance(document.vector.unwrap(), vectors[0]).to_bits());
                matches.truncate(nearest);
                (
                    search(&format!("{text}=>[KNN {nearest} @vector $v0]"), "NOCONTENT"),
                    page(matches.len(), &matches),
                )
            }
            3 => {
                let steps = "APPLY `@price > 1` AS dear GROUPBY 1 @dear REDUCE COUNT 0 AS n REDUCE MIN 1 @price AS least";
                let group = |is_dear: bool| {
                    let own = matches
                        .iter()
                        .filter(|(_, own)| own.price.is_some_and(|price| price > 1.0) == is_dear);
                    let least = own
                        .clone()
                        .filter_map(|(_, own)| own.price)
                        .reduce(f64::min)
                        .filter(|least| *least < 1e18);
                    let least = least.map_or(if is_dear { "1e+300" } else { "nan" }.to_owned(), |least| {
                        least.to_string()
                    });
                    Some(own.count())
                        .filter(|count| *count > 0)
                        .map(|count| format!("dear {} n {count} least {least}", u8::from(is_dear)))
                };
                let groups = Vec::from_iter([false, true].into_iter().filter_map(group));
                let expected = format!("{} {}", groups.len(), groups.join(" "));
                (
                    format!("FT.AGGREGATE index `{text}` {steps} {options}"),
                    expected.split_whitespace().map(String::from).collect(),
                )
            }
            4 => {
                return self.check_cursor(
                    &format!("`{text}` {options}"),
                    matches.into_iter().map(|(key, _)| key).collect(),
                );
            }
            _ => {
                // The scores and the contents are compared between the layouts.
                let scorer = self.random.pick(&["TFIDF", "BM25", "BM25STD", "DISMAX"]);
                self.run(&search(&text, &format!("WITHSCORES SCORER {scorer}")));
                let line = format!(
                    "FT.SEARCH index `{text}` NOCONTENT SCORER DOCSCORE LIMIT {offset} {count} {options}"
                );
                (line, page(matches.len(), &matches))
            }
        };
        assert_eq!(self.run(&line), expected, "{line}");
    }

    fn check_cursor(&mut self, query: &str, expected: Vec<String>) {
        let (order, mut found) = (*self.random.pick(&["", "SORTBY 1 @__key MAX 300"]), Vec::new());
        let mut line = format!("FT.AGGREGATE index {query} LOAD 1 __key {order} WITHCURSOR COUNT 30");
        loop {
            let reply = self.run(&line);
            found.extend(reply.iter().filter(|text| text.starts_with("doc:")).cloned());
            match reply.last().unwrap().as_str() {
                "0" => break,
                id => line = format!("FT.CURSOR READ index {id}"),
            }
        }
        found.sort();
        assert_eq!(found, expected, "{query} {order}");
    }
}

#[test]
fn answers_are_those_of_a_scan_on_every_layout() {
    (0..quorate_testing::effort(12, 300)).for_each(run);
}

/// Also the entry point for mutation testing.
pub(crate) fn run(seed: u64) {
    let mut world = World {
        random: Rng::new(seed),
        is_json: seed % 2 == 1,
        clusters: [
            Shards::new(&[0], 1 << 20),
            Shards::new(&[0, 5000], [0, 2 << 10, 1 << 20][seed as usize % 3]),
        ],
        keys: BTreeMap::new(),
    };
    (0..150).for_each(|_| world.write());
    let create = format!("FT.CREATE index {}", world.schema());
    world.run(&create);
    for _ in 0..600 {
        match world.random.below(100) {
            0 => drop((world.run("FT.DROPINDEX index"), world.run(&create))),
            1..6 => world.reshape(),
            6..14 => world.clusters[1].step(world.random.below(SLOTS.into()) as u16, 100),
            14..24 => world.pass_time(),
            24..55 => world.query(),
            _ => world.write(),
        }
    }
    world.run(&format!("FT.CREATE anew {}", world.schema()));
    for cluster in &mut world.clusters {
        cluster.finish_tasks();
        let indexes = cluster.index_rows();
        assert!(indexes.len() == 2 && indexes[0] == indexes[1], "seed {seed}");
        cluster.readable = vec!["no such prefix".into()];
        for command in ["FT.SEARCH index *", "FT.DROPINDEX index"] {
            assert!(
                cluster.run(command).starts_with("-NOPERM"),
                "seed {seed}: {command}"
            );
        }
    }
}

#[test]
fn many_dimensions_are_searched_exactly_in_flat_and_nearly_so_in_hnsw() {
    let (mut random, mut shards) = (Rng::new(1), Shards::new(&[0, 9000], 1 << 20));
    for (name, algorithm) in [("flat", "FLAT"), ("hnsw", "HNSW")] {
        shards.run(&format!("FT.CREATE {name} SCHEMA v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 160 DISTANCE_METRIC COSINE n NUMERIC"));
    }
    let mut noise =
        |length: usize| Vec::from_iter((0..length).map(|_| random.below(2001) as f64 / 1000.0 - 1.0));
    let directions = Vec::from_iter((0..12).map(|_| noise(160)));
    let mut point = || {
        let weights = noise(12);
        Vec::from_iter((0..160).map(|at| {
            f64::from(
                directions
                    .iter()
                    .zip(&weights)
                    .map(|(own, weight)| own[at] * weight)
                    .sum::<f64>() as f32,
            )
        }))
    };
    let blob = |point: &[f64]| Vec::from_iter(point.iter().map(f64::to_string)).join(",");
    let points = Vec::from_iter((0..1500).map(|_| point()));
    for (nth, point) in points.iter().enumerate() {
        shards.run(&format!("HSET {nth} v f:{} n {}", blob(point), nth % 3));
    }
    let dot = |one: &[f64], other: &[f64]| one.iter().zip(other).map(|(one, other)| one * other).sum::<f64>();
    let mut found_by_signs = 0;
    for (filter, residues) in [("*", 0..3), ("(@n:[1 1])", 1..2), ("(-@n:[0 0])", 1..3)]
        .into_iter()
        .cycle()
        .take(30)
    {
        let probe = point();
        let mut nearest = Vec::from_iter((0..points.len()).filter(|nth| residues.contains(&(nth % 3))));
        let similarity = |nth: &usize| dot(&points[*nth], &probe) / dot(&points[*nth], &points[*nth]).sqrt();
        nearest.sort_by(|one, other| similarity(other).total_cmp(&similarity(one)));
        let expected = Vec::from_iter(nearest[..10].iter().map(usize::to_string));
        let mut ask = |index| {
            shards.run(&format!(
                "FT.SEARCH {index} `{filter}=>[KNN 10 @v $v]` NOCONTENT PARAMS 2 v f:{} DIALECT 2",
                blob(&probe)
            ))
        };
        assert_eq!(ask("flat"), format!("10 {}", expected.join(" ")));
        found_by_signs += ask("hnsw")
            .split(' ')
            .skip(1)
            .filter(|key| expected.iter().any(|own| own == key))
            .count();
    }
    assert!(found_by_signs >= 297, "{found_by_signs} of 300");
}
