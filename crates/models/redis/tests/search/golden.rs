//! The rows of an index must stay as they are. Replicas of two releases write them side by side, and a write removes the postings
//! that an earlier release has made. A library's update that changes a digest here needs a cluster version.

use quorate_random::{Rng, hash_bytes};

use super::shards::Shards;

fn digest(shards: &mut Shards) -> u64 {
    shards.finish_tasks();
    let rows = shards.index_rows().into_iter().flatten();
    hash_bytes(&Vec::from_iter(
        rows.flat_map(|(row, value)| [row, value].concat()),
    ))
}

#[test]
fn words_stems_and_cases_are_stored_as_before() {
    let mut shards = Shards::new(&[0], 0);
    shards.run("FT.CREATE i SCHEMA t TEXT WEIGHT 7 SORTABLE g TAG n NUMERIC l GEO m TAG INDEXMISSING");
    let roots = "gener commun univers organ past sky news succe agre hop relat condit electr ion exceed luxuri cry bled di";
    let ends = "s es ies ed ing ingly edly ational ization iveness fulness ously alism ative ical ement ogist ly y e ll er";
    let words = roots
        .split(' ')
        .flat_map(|root| ends.split(' ').map(move |end| format!("{root}{end} ")));
    shards.run(&format!(
        "HSET english t `{}` g `A, b` n -1.5 l 13.4,52.5",
        String::from_iter(words)
    ));
    shards.run("PEXPIREAT english 5000");
    shards.run(&format!(
        "HSET unicode g `{}`",
        String::from_iter('\u{a1}'..'\u{1f000}')
    ));
    shards.run("HSET faulty n many");
    assert_eq!(digest(&mut shards), 10_844_813_364_430_450_271);
}

#[test]
fn vectors_and_their_codes_are_stored_as_before() {
    let (mut shards, mut random) = (Shards::new(&[0], 0), Rng::new(1));
    for element in ["FLOAT64", "FLOAT32", "FLOAT16", "BFLOAT16"] {
        for (algorithm, metric) in [
            ("FLAT", "L2"),
            ("FLAT", "COSINE"),
            ("HNSW", "IP"),
            ("HNSW", "COSINE"),
        ] {
            let field =
                format!("$ AS v VECTOR {algorithm} 6 TYPE {element} DIM 130 DISTANCE_METRIC {metric}");
            assert_eq!(
                shards.run(&format!(
                    "FT.CREATE {element}{algorithm}{metric} ON JSON SCHEMA {field}"
                )),
                "OK"
            );
        }
    }
    for key in 0..20 {
        let numbers =
            Vec::from_iter((0..130).map(|_| (random.below(200_001) as f64 / 7e4 - 1.4).to_string()));
        shards.run(&format!("JSON.SET {key} $ [{}]", numbers.join(",")));
    }
    assert_eq!(digest(&mut shards), 1_676_467_444_023_822_715);
}
