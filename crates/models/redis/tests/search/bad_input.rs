//! Malformed, deep and wide input gets an error that names its cause, and nothing panics.

use bytes::Bytes;
use quorate_random::Rng;

use super::shards::{Shards, texts, words};

const SCHEMA: &str = "PREFIX 1 d STOPWORDS 1 the FILTER `exists(@t)` SCHEMA t TEXT WEIGHT 2 INDEXEMPTY SORTABLE g TAG SEPARATOR ; \
                      INDEXMISSING n NUMERIC l GEO v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE M 4";

fn shards() -> Shards {
    let mut shards = Shards::new(&[0, 8000], 1 << 20);
    assert_eq!(shards.run(&format!("FT.CREATE i {SCHEMA}")), "OK");
    shards.run("HSET d1 t `hello big world` g `a;b c` n 1 l 1,2 v f:1,0");
    shards.run("HSET d2 t `` n -inf v f:0,0");
    shards
}

#[test]
fn errors_name_their_cause_and_position() {
    let (mut shards, deep, wide) = (shards(), "( ".repeat(100_000), "a|".repeat(100_000));
    let cases = [
        (
            "FT.SEARCH i `hello )`".to_owned(),
            "Syntax error at offset 6 near )",
        ),
        (
            "FT.SEARCH i @g:{a".to_owned(),
            "Syntax error at offset 5 near the end",
        ),
        (
            "FT.SEARCH i `a @x:b` DIALECT 2".to_owned(),
            "Unknown field at offset 3 near x:b",
        ),
        (
            "FT.SEARCH i `@n:[1 x]`".to_owned(),
            "Bad upper range: x at offset 6",
        ),
        ("FT.SEARCH i $a DIALECT 2".to_owned(), "No such parameter `a`"),
        (
            "FT.SEARCH i `*=>[KNN 1 @v $a]` PARAMS 2 a f:1 DIALECT 2".to_owned(),
            "blob size (4) does not match",
        ),
        (
            format!("FT.SEARCH i `{deep}`"),
            "More than 64 levels of nesting at offset 127",
        ),
        (
            format!("FT.SEARCH i `{}a{}`", "(".repeat(2000), "|b) c)".repeat(1000)),
            "More than 64 levels of nesting",
        ),
        (
            format!("FT.SEARCH i {} DIALECT 2", "-".repeat(100_000)),
            "More than 64 levels of nesting",
        ),
        (
            format!("FT.SEARCH i {}", "@t:".repeat(100_000)),
            "More than 64 levels of nesting",
        ),
        (format!("FT.SEARCH i {wide}"), "More than 32768 terms"),
        (format!("FT.SEARCH i @g:{{{wide}}}"), "More than 32768 terms"),
        (
            format!("FT.AGGREGATE i * FILTER `{deep}`"),
            "More than 64 levels of nesting",
        ),
        (
            format!("FT.AGGREGATE i * FILTER {}", "1+".repeat(100_000)),
            "More than 32768 terms",
        ),
        (
            format!(
                "FT.AGGREGATE i * {}",
                "APPLY format('%s%s',@t,@t) AS t ".repeat(60)
            ),
            "have more than 4 MiB",
        ),
        (
            format!(
                "FT.AGGREGATE i * APPLY split('a') AS x GROUPBY 8000 {}",
                "@x ".repeat(8000)
            ),
            "at most 64 properties",
        ),
        (
            format!(
                "FT.AGGREGATE i * APPLY split('a,b,c') AS x GROUPBY 40 {}",
                "@x ".repeat(40)
            ),
            "groups of one row take more than 32 MiB",
        ),
        (
            format!(
                "FT.AGGREGATE i * APPLY '{}' AS x FILTER {}0",
                "a".repeat(100_000),
                "contains(@x,'')+".repeat(4000)
            ),
            "groups of one row take more than 32 MiB",
        ),
        ("FT.SEARCH i @g:{$p} PARAMS 2 p a".to_owned(), "need DIALECT 2"),
        ("FT.AGGREGATE i * APPLY 1+".to_owned(), "Syntax error at offset 2"),
        ("FT.SEARCH i a HIGHLIGHT".to_owned(), "HIGHLIGHT is not supported"),
        (
            "FT.SEARCH i a LANGUAGE german".to_owned(),
            "`german` is not supported",
        ),
        (
            "FT.CREATE j TEMPORARY 5 SCHEMA t TEXT".to_owned(),
            "TEMPORARY is not supported",
        ),
        (
            "FT.CREATE j SCHEMA t TEXT PHONETIC dm:en".to_owned(),
            "PHONETIC is not supported",
        ),
    ];
    for (command, expected) in cases {
        let reply = shards.run(&command);
        assert!(
            reply.starts_with('-') && reply.contains(expected),
            "{command:.60}: {reply:.200}"
        );
    }
}

#[test]
fn the_text_of_a_parameter_never_becomes_syntax() {
    let mut shards = shards();
    for query in ["$p", "@t:$p", "@g:{$p}", "@t:(hello $p)"] {
        for value in [
            "*",
            "a|b",
            "hel*",
            "x) | (hello",
            "x} | @g:{a",
            "-nothing",
            "%hallo%",
            "$p",
        ] {
            let reply = shards.run(&format!(
                "FT.SEARCH i `{query}` LIMIT 0 0 PARAMS 2 p `{value}` DIALECT 2"
            ));
            assert_eq!(reply, "0", "{query} with {value}");
        }
    }
}

#[test]
fn a_document_with_a_million_words_is_indexed_and_a_larger_one_is_counted() {
    let mut shards = shards();
    for (key, text) in [("d3", "ab cd ".repeat(500_000)), ("d4", "x".repeat(9 << 20))] {
        shards.send(
            ["HSET", key, "t"]
                .map(Bytes::from)
                .into_iter()
                .chain([text.into()])
                .collect(),
        );
    }
    assert_eq!(shards.run("FT.SEARCH i `\"cd ab cd\"` NOCONTENT"), "1 d3");
    assert!(
        shards
            .run("FT.INFO i")
            .contains("take more than 8192 KiB last indexing error key d4")
    );
}

/// Joins pieces of syntax at random, and changes the arguments of valid commands. Some of both must be accepted.
#[test]
fn random_input_is_answered_or_refused() {
    let queries = "( ) ( ) | - ~ * @t: @g:{ } @n:[ ] @l:[ @v:[ VECTOR_RANGE @n > == != =>[KNN =>{ $weight: $slop: $p $v @v AS ; \
                   hello big the 1 2.5 -inf km % %% \" ' w' \\ ismissing( @g é ? , : $ \u{0}";
    let expressions = "( ) ( ) , + - * / % ^ ! && || == < @t @n @l @g @__key 1 0 -1 1e999 'a' '%s' '%' '%Q%' \" \\ NULL split( format( \
                       substr( timefmt( parsetime( geodistance( month( upper( contains( exists(";
    let commands = [
        format!("FT.CREATE j {SCHEMA}"),
        "FT.ALTER i SKIPINITIALSCAN SCHEMA ADD x AS y TAG SORTABLE UNF".to_owned(),
        "FT.SEARCH i `*=>[KNN 2 @v $v AS d]` PARAMS 2 v f:1,1 DIALECT 2 RETURN 4 d t AS u SORTBY t DESC LIMIT 1 2 WITHSCORES \
         WITHSORTKEYS FILTER n 0 1 GEOFILTER l 1 2 3 km INKEYS 1 d1 INFIELDS 1 t SLOP 1"
            .to_owned(),
        "FT.AGGREGATE i * LOAD 2 @t n ADDSCORES APPLY split(@g) AS s GROUPBY 2 @s @t REDUCE QUANTILE 2 n 1 AS q REDUCE RANDOM_SAMPLE \
         2 t 0 REDUCE FIRST_VALUE 3 t BY n SORTBY 2 @q DESC MAX 1 LIMIT 0 18446744073709551615 WITHCURSOR COUNT 1"
            .to_owned(),
    ]
    .map(|command| words(&command));
    let (mut shards, mut random, mut accepted) = (shards(), Rng::new(1), [0; 4]);
    for round in 0..quorate_testing::effort(40_000, 2_000_000) {
        let mut soup = |pieces: &str| {
            let pieces = Vec::from_iter(pieces.split_whitespace());
            String::from_iter(
                (0..random.range(1, 9)).flat_map(|_| [*random.pick(&pieces), *random.pick(&["", " "])]),
            )
        };
        let options = format!("PARAMS 4 p 1 v f:1,1 DIALECT {}", 1 + round / 4 % 2);
        let command = match round % 4 {
            0 => words(&format!("FT.SEARCH i `{}` {options}", soup(queries))),
            1 => words(&format!("FT.EXPLAIN i `{}` {options}", soup(queries))),
            2 => words(&format!("FT.AGGREGATE i * APPLY `{}` AS x", soup(expressions))),
            _ => {
                let mut command = random.pick(&commands).clone();
                for _ in 0..random.below(3) {
                    let [at, other] = [(); 2].map(|()| random.range(2, command.len() as u64 - 1) as usize);
                    match random.below(3) {
                        0 => drop(command.remove(at)),
                        1 => command.swap(at, other),
                        _ => command[at] = command[other].clone(),
                    }
                }
                command
            }
        };
        let changes = command[0] == "FT.CREATE" || command[0] == "FT.ALTER";
        let is_accepted = !texts(&shards.send(command))[0].starts_with('-');
        accepted[round as usize % 4] += u64::from(is_accepted);
        if changes && is_accepted {
            shards.finish_tasks();
            shards = self::shards();
        }
    }
    assert!(accepted.iter().all(|count| *count > 100), "{accepted:?}");
}
