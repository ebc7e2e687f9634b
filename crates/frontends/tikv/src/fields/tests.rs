//! Tests of the table of fields and of its enforcement. One of them generates the manual's page.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;

use prost::encoding::{bytes, uint64};

use super::table::{HEADERS, MESSAGES};
use super::*;
use crate::messages::kvrpcpb::{PrewriteRequest, RawBatchPutRequest, RawGetRequest};

const CLUSTER: u64 = 77;
const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../docs/internals/grpc-fields.md"
);

fn number(field: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    uint64::encode(field, &value, &mut out);
    out
}

fn nested(field: u32, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    bytes::encode(field, &value.to_vec(), &mut out);
    out
}

/// `served`, the unknown field, the refusal or `malformed`.
fn outcome(fields: &Fields, message: &[u8]) -> String {
    let mut seen = Seen::default();
    match (fields.walk(message, &|| CLUSTER, &mut seen), seen.unknown) {
        (Ok(()), None) => "served".to_owned(),
        (Ok(()), Some((message, number))) => format!("{number} of {message}"),
        (Err(Rejected::Refused(why)), _) => why,
        (Err(Rejected::Malformed(_)), _) => "malformed".to_owned(),
    }
}

#[test]
fn each_kind_of_verdict_is_enforced_at_any_depth() {
    let (get, put, prewrite) = (
        RawGetRequest::FIELDS,
        RawBatchPutRequest::FIELDS,
        PrewriteRequest::FIELDS,
    );
    let context = |field, value| nested(1, &number(field, value));
    let mutations = [nested(2, &number(1, 4)), nested(2, &number(1, 7))].concat();
    for (fields, message, expected) in [
        (get, context(21, 1), "served"),
        (get, context(21, 2), "not supported (kvrpcpb.Context.api_version)"),
        (get, context(21, 9), "not supported (kvrpcpb.Context.api_version)"),
        (get, context(35, 0), "served"),
        (get, context(35, CLUSTER), "served"),
        (
            get,
            context(35, 5),
            "this is cluster 77, not 5 (kvrpcpb.Context.cluster_id)",
        ),
        (get, context(32, u32::MAX.into()), "served"),
        (
            get,
            nested(1, &nested(38, &[])),
            "(kvrpcpb.Context.keyspace_identity)",
        ),
        (get, nested(1, &nested(3, &number(9, 1))), "9 of metapb.Peer"),
        (
            get,
            [number(50, 1), context(21, 3)].concat(),
            "(kvrpcpb.Context.api_version)",
        ),
        (put, nested(2, &nested(1, &[])), "(kvrpcpb.KvPair.error)"),
        (put, nested(6, &[0, 0]), "served"),
        (put, nested(6, &[0, 1]), "a TTL (kvrpcpb.RawBatchPutRequest.ttls)"),
        (put, number(6, 1), "a TTL (kvrpcpb.RawBatchPutRequest.ttls)"),
        (
            prewrite,
            mutations,
            "shared locks are not supported (kvrpcpb.Mutation.op)",
        ),
        (prewrite, number(100, 0), "served"),
        (
            prewrite,
            number(100, 1),
            "(kvrpcpb.PrewriteRequest.txn_file_chunks)",
        ),
        (get, vec![0x12, 0x7f], "malformed"),
        (get, nested(1, &[0x08]), "malformed"),
        (get, vec![0x0b], "malformed"),
    ] {
        let found = outcome(fields, &message);
        assert!(found.ends_with(expected), "{found}, not {expected}");
    }
}

#[test]
fn numbers_are_limited_however_they_are_divided() {
    let half = vec![0; NUMBERS_BYTES_MAX / 2];
    let full = [nested(1, &nested(13, &half)), nested(1, &nested(22, &half))].concat();
    assert_eq!(outcome(RawBatchPutRequest::FIELDS, &full), "served");
    for more in [
        nested(1, &nested(13, &[1])),
        nested(1, &number(13, 1)),
        nested(6, &[0]),
    ] {
        let found = outcome(RawBatchPutRequest::FIELDS, &[&full[..], &more].concat());
        assert!(found.contains("at most 1 MiB"), "{more:?}: {found}");
    }
}

#[test]
fn a_damaged_request_is_malformed_whenever_a_field_is_cut() {
    let parts = [
        nested(1, &number(1, 300)),
        nested(2, &nested(2, b"key")),
        number(4, 1 << 40),
    ];
    let (whole, mut ends) = (parts.concat(), BTreeSet::from([0]));
    for part in &parts {
        ends.insert(ends.last().unwrap() + part.len());
    }
    for length in 0..=whole.len() {
        let expected = if ends.contains(&length) {
            "served"
        } else {
            "malformed"
        };
        assert_eq!(
            outcome(PrewriteRequest::FIELDS, &whole[..length]),
            expected,
            "{length} bytes"
        );
    }
    assert_eq!(PrewriteRequest::FIELDS.first_key(&whole), Some(&b"key"[..]));
    // Whatever a byte is changed to, the check calls nothing malformed that can be decoded, except groups.
    for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        let mut damaged = whole.clone();
        damaged[at] = byte;
        if outcome(PrewriteRequest::FIELDS, &damaged) == "malformed" {
            assert!(
                PrewriteRequest::decode(&damaged[..]).is_err() || byte & 7 == 3,
                "{damaged:?}"
            );
        }
    }
}

/// The fields of a message in our proto files: by number and name, the first word of each declaration.
fn declared(message: &str) -> BTreeMap<(u32, String), String> {
    let (package, name) = message.split_once('.').unwrap();
    let file = fs::read_to_string(format!("{}/proto/{package}.proto", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (_, rest) = file.split_once(&format!("message {name} {{")).expect(message);
    let field = |line: &str| {
        let (left, number) = line.split(';').next()?.split_once(" = ")?;
        let (first, name) = (left.split_whitespace().next()?, left.rsplit(' ').next()?);
        Some(((number.parse().ok()?, name.to_owned()), first.to_owned()))
    };
    rest.split(['{', '}'])
        .next()
        .unwrap()
        .lines()
        .filter_map(field)
        .collect()
}

#[test]
fn every_served_field_is_decoded_and_every_decoded_one_has_a_verdict() {
    for fields in MESSAGES {
        let (declared, mut listed) = (declared(fields.message), BTreeSet::new());
        for row in fields.rows {
            for &(number, name) in row.fields {
                let field = (number, name.to_owned());
                // The check itself serves the other verdicts.
                let is_for_handler = matches!(
                    row.verdict,
                    Handling::Served | Handling::Numbers | Handling::Nested(_)
                );
                assert!(
                    !is_for_handler || declared.contains_key(&field),
                    "{}.{name} is not decoded",
                    fields.message
                );
                assert_eq!(
                    fields.find(number).unwrap().0,
                    name,
                    "{} has {number} twice",
                    fields.message
                );
                listed.insert(field);
            }
        }
        let missing = Vec::from_iter(declared.keys().filter(|field| !listed.contains(*field)));
        assert!(
            missing.is_empty(),
            "{} has no verdict on {missing:?}",
            fields.message
        );
    }
}

/// The check does not look into a harmless field, so a list in it could take any amount of memory.
#[test]
fn no_harmless_field_is_decoded_into_a_list() {
    let flat = ["bool", "bytes", "string", "uint32", "uint64", "RequestHeader"];
    for fields in MESSAGES {
        for ((number, name), kind) in declared(fields.message) {
            let is_harmless = matches!(fields.find(number), Some((_, Handling::Harmless(_))));
            assert!(
                !is_harmless || flat.contains(&kind.as_str()),
                "{}.{name} is {kind}",
                fields.message
            );
        }
    }
}

fn page_rows(subject: &str, rows: impl Iterator<Item = (Vec<String>, Handling)>) -> String {
    let (mut served, mut others) = (Vec::new(), String::new());
    for (fields, verdict) in rows {
        let verdict = match verdict {
            Handling::Served | Handling::Numbers | Handling::Nested(_) => {
                served.extend(fields);
                continue;
            }
            Handling::ClusterId => "refused unless it is 0 or the cluster's id".to_owned(),
            Handling::Harmless(why) => format!("harmless: {why}"),
            Handling::Refused(why) | Handling::Only([0], why) => format!("refused: {why}"),
            Handling::Only(values, why) => {
                let values = Vec::from_iter(values.iter().map(u64::to_string)).join(", ");
                format!("served for {values}; otherwise refused: {why}")
            }
        };
        writeln!(others, "| {subject} | {} | {verdict} |", fields.join(", ")).unwrap();
    }
    if served.is_empty() {
        return others;
    }
    format!("| {subject} | {} | served |\n{others}", served.join(", "))
}

#[test]
fn the_page_has_what_is_declared() {
    let headers = HEADERS
        .iter()
        .map(|(names, verdict)| (names.iter().map(|name| format!("`{name}`")).collect(), *verdict));
    let mut table = page_rows("headers", headers);
    for fields in MESSAGES {
        let rows = fields.rows.iter().map(|row| {
            let names = row
                .fields
                .iter()
                .map(|(number, name)| format!("`{name}` ({number})"));
            (names.collect(), row.verdict)
        });
        table += &page_rows(&format!("`{}`", fields.message), rows);
    }
    let page = fs::read_to_string(PAGE).unwrap();
    let rule = "| --- | --- | --- |\n";
    let wanted = format!("{}{rule}{table}", page.split_once(rule).unwrap().0);
    if std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write") {
        return fs::write(PAGE, wanted).unwrap();
    }
    assert!(
        page == wanted,
        "docs/internals/grpc-fields.md differs from the table; this renews it:\n\
         QUORATE_GOLDEN=write cargo test -p quorate-tikv --lib the_page_has_what_is_declared"
    );
}
