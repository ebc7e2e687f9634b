//! Definitions in the forms that Redis gives them.

use bytes::Bytes;
use quorate_client::resp::Reply;

use super::replicated::{Indexes, created, public_form};
use super::saved::{Saved, decode};
use super::{Definition, create, described, refusal};
use crate::item::Item;

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_owned().into()).collect()
}

fn line(words: &[Bytes]) -> String {
    words.join(&b' ').escape_ascii().to_string()
}

fn told(index: &Definition) -> String {
    format!("{} [{}]", line(&create(index)[1..]), line(&index.aliases))
}

/// A word that begins with `'` is a name.
fn values(text: &str) -> Vec<Saved> {
    let value = |word: &str| match word.strip_prefix('\'') {
        Some(name) => Saved::String(format!("{name}\0").into()),
        None if word.contains('.') => Saved::Float(word.parse().unwrap()),
        None => word
            .parse()
            .map_or_else(|_| Saved::String(word.to_owned().into()), Saved::Number),
    };
    text.split_whitespace().map(value).collect()
}

fn decoded(text: &str, version: u64) -> Vec<String> {
    let tell = |item| match item {
        Item::Index(0, index) => {
            refusal(&index).map_or_else(|| told(&index), |left_out| left_out.to_string())
        }
        Item::LeftOut(left_out) => left_out.to_string(),
        other => panic!("{other:?}"),
    };
    decode(&values(text), version).into_iter().map(tell).collect()
}

const TWO: &str = "2
    'a 91 5  'tt 1 't 1 3 0 0 2.0  'g 0 8 33 1 7 ;  'n 0 2 5 2  'p 0 4 0 9  'w 0 1 832 9 1 1.0
       'HASH 2 'u: 'v: 1 '@n>1 0 1 'sc 1 'pl 0.5 0  2 bar foo  0 0
    'b 67 3  'v 1 '$.v 16 0 9 24 2 1 0 1 3 2 0 1024 17 201 11  'f 1 '$.f 16 0 9 10 0 3 5 1 0 77 99  '$.t 0 8 0 9 6 '
       'JSON 1 ' 0 0 0 0 1.0 0  0 2 'x 'y";

#[test]
fn saved_definitions_become_arguments() {
    assert_eq!(
        decoded(TWO, 23),
        [
            "a ON HASH PREFIX 2 u: v: FILTER @n>1 SCORE_FIELD sc PAYLOAD_FIELD pl SCORE 0.5 STOPWORDS 2 bar foo SCHEMA \
             t AS tt TEXT WEIGHT 2 NOSTEM SORTABLE g TAG SEPARATOR ; CASESENSITIVE SORTABLE UNF n NUMERIC SORTABLE NOINDEX p GEO \
             w TEXT WEIGHT 1 WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING []",
            "b ON JSON PREFIX 1  SCORE 1 NOFREQS SCHEMA \
             $.v AS v VECTOR HNSW 12 TYPE FLOAT64 DIM 3 DISTANCE_METRIC COSINE M 17 EF_CONSTRUCTION 201 EF_RUNTIME 11 \
             $.f AS f VECTOR FLAT 6 TYPE FLOAT16 DIM 5 DISTANCE_METRIC IP $.t TAG [x y]",
        ]
    );
    for (version, rerank) in [(25, ""), (27, "1")] {
        let text = format!(
            "1 'c 83 2 'v 0 16 0 9 8 2 1 0 0 2 0 0 16 200 10 0.01 {rerank} 'f 0 16 0 9 8 0 0 2 0 0 'HASH 1 'k 0 0 0 0 1.0 0 0 0 0"
        );
        assert!(
            decoded(&text, version)[0]
                .ends_with("EF_RUNTIME 10 f VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 []")
        );
    }
}

#[test]
fn what_quorate_lacks_is_named_and_spares_the_next_index() {
    let (text, rule) = ("'t 0 1 0 9 0 1.0", "'HASH 1 ' 0 0 0 0 1.0");
    for (index, why) in [
        (format!("83 1 't 0 1 8 9 0 1.0 {rule} 0"), "PHONETIC"),
        (format!("83 1 's 0 32 0 9 0 {rule} 0"), "GEOSHAPE"),
        (format!("83 1 {text} {rule} 9"), "language"),
        (format!("595 1 {text} {rule} 0"), "TEMPORARY"),
        (format!("339 1 {text} {rule} 0 1 'x 1 'group"), "synonyms"),
    ] {
        let all = decoded(&format!("2 'odd {index} 0 0 'plain 83 1 {text} {rule} 0 0 0"), 23);
        assert!(
            all[0].starts_with("search index \"odd\": ") && all[0].contains(why),
            "{all:?}"
        );
        assert!(all[1].starts_with("plain ON HASH"), "{all:?}");
    }
}

#[test]
fn a_damaged_or_newer_record_is_left_out() {
    let all = values(TWO);
    for at in 0..all.len() {
        assert!(
            matches!(decode(&all[..at], 23).last(), Some(Item::LeftOut(_))),
            "{at}"
        );
        for wrong in [
            Saved::Number(u64::MAX),
            Saved::Float(f64::NAN),
            Saved::String(Bytes::new()),
        ] {
            let mut changed = all.clone();
            changed[at] = wrong;
            assert!(decode(&changed, 23).len() <= 3);
        }
    }
    assert_eq!(
        decoded(TWO, 99),
        [
            "search index \"a\": its definition of version 99 cannot be read, nor those of 1 more, which FT._LIST names"
        ]
    );
}

#[test]
fn only_the_option_that_skips_documents_is_dropped() {
    let index = created(&words(
        "FT.CREATE i PREFIX 1 SKIPINITIALSCAN skipinitialscan SCHEMA SKIPINITIALSCAN TAG",
    ));
    assert_eq!(
        told(&index),
        "i PREFIX 1 SKIPINITIALSCAN SCHEMA SKIPINITIALSCAN TAG []"
    );
}

#[test]
fn replicated_commands_are_replayed() {
    let mut indexes = Indexes::default();
    let commands = "FT._CREATEIFNX a SCHEMA t TAG; FT.CREATE b SCHEMA t TAG; FT.CREATE c SCHEMA t TAG; FT._ALIASADDIFNX x b; \
                    FT.ALIASUPDATE x a; FT._ALTERIFNX x SKIPINITIALSCAN SCHEMA ADD n NUMERIC; FT.ALIASADD y b; FT._ALIASDELIFX y; \
                    FT.ALIASADD z c; FT._DROPINDEXIFX z _FORCEKEEPDOCS; FT.ALTER none SCHEMA ADD; FT.ALTER b";
    for command in commands.split("; ") {
        indexes.replay(&public_form(&words(command)).unwrap());
    }
    assert_eq!(
        Vec::from_iter(indexes.0.values().map(told)),
        ["a SCHEMA t TAG n NUMERIC [x]", "b SCHEMA t TAG []"]
    );
    for other in ["FT.CREATE", "FT.ALIASADD x", "FT.SYNUPDATE a g x", "SET k v"] {
        assert_eq!(public_form(&words(other)), None);
    }
}

#[test]
fn a_description_becomes_arguments() {
    fn reply<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Reply> {
        match words.next()? {
            ")" => None,
            "(" => Some(Reply::Array(std::iter::from_fn(|| reply(words)).collect())),
            word => Some(
                word.parse()
                    .map_or_else(|_| Reply::Simple(word.to_owned()), Reply::Int),
            ),
        }
    }
    let info = "( index_name a index_options ( NOHL ) index_definition ( key_type HASH prefixes ( v: u: ) default_score 0.10000000149 \
                indexes_all false ) attributes ( ( identifier t attribute SORTABLE type TEXT WEIGHT 2 NOINDEX NOSTEM ) \
                ( identifier v attribute v type VECTOR algorithm FLAT data_type FLOAT32 dim 2 distance_metric L2 ) ) stopwords_list ( ) )";
    assert_eq!(
        line(&described::arguments(&reply(&mut info.split(' ')).unwrap()).unwrap()),
        "ON HASH PREFIX 2 u: v: SCORE 0.1 STOPWORDS 0 SCHEMA t AS SORTABLE TEXT WEIGHT 2 NOSTEM NOINDEX \
         v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    );
    assert_eq!(described::arguments(&Reply::Array(Vec::new())), None);
}
