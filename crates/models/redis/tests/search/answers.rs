//! Fixed commands and their answers, on one shard and on three. Unless a case says otherwise, Redis Stack 7.4 gives the same.

use super::shards::Shards;

/// Each line is a command, which may be followed by ` => ` and the texts of its reply, or by ` ~> ` and a part of them.
fn check(script: &str) {
    for borders in [&[0][..], &[0, 4000, 12_000]] {
        let mut shards = Shards::new(borders, 1 << 20);
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            match (
                line.strip_prefix("at "),
                line.rsplit_once(" => "),
                line.rsplit_once(" ~> "),
            ) {
                (Some(now_ms), ..) => shards.now_ms = now_ms.parse().unwrap(),
                (_, _, Some((command, part))) => {
                    let reply = shards.run(command);
                    assert!(reply.contains(part), "{line}: {reply}");
                }
                (_, Some((command, expected)), _) => {
                    assert_eq!(shards.run(command), expected, "{command} on {borders:?}")
                }
                _ => assert!(!shards.run(line).starts_with('-'), "{line}"),
            }
        }
    }
}

const DOCUMENTS: &str = r"
    HSET d1 t `Hello running world, the Dogs` u `Foo Bar` ns running g `A, b c ,` n 1.50 m 5 l 1,2 v f:1,0
    HSET d2 t `hello run run dog` u `bar baz hello` g a n 2 v f:0,1
    HSET d3 t `foo_bar x-y 3.14 -5 it's É\-b ü` n 1e3
    HSET d4 other 1
    FT.CREATE i PREFIX 1 d STOPWORDS 2 a the SCHEMA t TEXT WEIGHT 2 u TEXT SORTABLE ns TEXT NOSTEM g TAG n NUMERIC SORTABLE m AS mm NUMERIC INDEXMISSING l GEO v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
";

#[test]
fn scores_follow_the_formulas_of_redis() {
    check(&format!(
        "{DOCUMENTS}
        FT.SEARCH i hello WITHSCORES NOCONTENT SCORER BM25STD => 2 d2 1.081872 d1 0.944643
        FT.SEARCH i `running dog` WITHSCORES NOCONTENT SCORER BM25STD => 2 d1 4.256248 d2 3.667171
        FT.SEARCH i `running dog` WITHSCORES NOCONTENT SCORER BM25 => 2 d2 1.183383 d1 0.556195
        FT.SEARCH i `running dog` WITHSCORES NOCONTENT => 2 d2 2.400000 d1 1.250000
        FT.SEARCH i `running dog` WITHSCORES NOCONTENT SCORER TFIDF.DOCNORM => 2 d2 1.090909 d1 0.454545
        FT.SEARCH i `running dog` WITHSCORES NOCONTENT SCORER DISMAX => 2 d2 6.000000 d1 4.000000
        FT.SEARCH i `@g:{{a}} @n:[0 5]` WITHSCORES NOCONTENT SCORER BM25STD => 2 d1 0.684261 d2 0.684261
        FT.SEARCH i `@g:{{a}} @n:[0 5]` WITHSCORES NOCONTENT => 2 d1 0.500000 d2 0.400000
        FT.SEARCH i * WITHSCORES NOCONTENT SCORER BM25STD => 4 d4 1.375000 d1 0.987179 d2 0.987179 d3 0.802083
        FT.SEARCH i hel* WITHSCORES NOCONTENT SCORER BM25STD => 2 d2 1.081872 d1 0.944643"
    ));
}

#[test]
fn the_dialects_bind_their_operators_differently() {
    check(&format!(
        "{DOCUMENTS}
        FT.SEARCH i `-world baz` NOCONTENT SORTBY n => 4 d1 d2 d3 d4
        FT.SEARCH i `-world baz` NOCONTENT DIALECT 2 => 1 d2
        FT.SEARCH i `@t:hello baz` NOCONTENT => 0
        FT.SEARCH i `@t:hello baz` NOCONTENT DIALECT 2 => 1 d2
        FT.SEARCH i `(world) (foo) | (baz)` NOCONTENT => 1 d1
        FT.SEARCH i `(world) (foo) | (baz)` NOCONTENT SORTBY n DIALECT 2 => 2 d1 d2
        FT.SEARCH i `@n>1.5 @n<=2` NOCONTENT DIALECT 2 => 1 d2
        FT.SEARCH i `@n!=2` NOCONTENT SORTBY n DIALECT 2 => 3 d1 d3 d4
        FT.SEARCH i `@n:[-$a ($b]` NOCONTENT DIALECT 2 PARAMS 4 a 1 b 2 => 1 d1
        FT.SEARCH i `w'h?l*o'` NOCONTENT DIALECT 2 => 2 d2 d1
        FT.SEARCH i `@t:the hello` NOCONTENT DIALECT 2 => 2 d2 d1
        FT.SEARCH i -the NOCONTENT => 0
        FT.SEARCH i @ns:run NOCONTENT => 0
        FT.SEARCH i `world hello` NOCONTENT SLOP 1 => 1 d1
        FT.SEARCH i `world hello` NOCONTENT SLOP 0 => 0
        FT.SEARCH i `world hello` NOCONTENT SLOP 1 INORDER => 0
        FT.SEARCH i `(hello world)=>{{$slop: 1; $inorder: true}}` NOCONTENT => 1 d1
        FT.SEARCH i hello NOCONTENT INFIELDS 1 u => 1 d2
        FT.SEARCH i hello NOCONTENT INKEYS 2 d1 d9 => 1 d1
        FT.SEARCH i hello NOCONTENT FILTER n (1.5 inf => 1 d2
        FT.SEARCH i hello NOCONTENT GEOFILTER l 1 2.01 2 km => 1 d1"
    ));
}

#[test]
fn replies_have_the_fields_that_were_asked_for() {
    check(&format!(
        "{DOCUMENTS}
        FT.SEARCH i * SORTBY n DESC WITHSORTKEYS RETURN 2 n u => 4 d3 #1000 n 1000 d2 #2 n 2 u bar baz hello d1 #1.5 n 1.5 u Foo Bar d4 nil
        FT.SEARCH i * SORTBY u WITHSORTKEYS RETURN 3 mm AS x LIMIT 1 1 => 4 d1 $foo bar x 5
        FT.SEARCH i `*=>[KNN 1 @v $v]` PARAMS 2 v f:0.1,1 DIALECT 2 RETURN 1 __v_score => 1 d2 __v_score 0.0100000007078
        FT.SEARCH i `@v:[VECTOR_RANGE 1 $v]=>{{$YIELD_DISTANCE_AS: d}}` PARAMS 2 v f:0,2 DIALECT 2 RETURN 2 d n => 1 d2 d 1 n 2
        FT.TAGVALS i g => a b c
        FT.INFO i ~> num_docs 4"
    ));
}

#[test]
fn aggregations_group_compute_and_sort() {
    check(&format!(
        r#"{DOCUMENTS}
        FT.AGGREGATE i * FILTER exists(@n) SORTBY 2 @n DESC MAX 2 => 3 n 1000 n 2
        FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @n REDUCE QUANTILE 2 n 0.5 AS q REDUCE STDDEV 1 n AS s => 1 __generated_aliassumn 1003.5 q 2 s 576.33996044
        FT.AGGREGATE i * GROUPBY 0 REDUCE TOLIST 1 u AS l REDUCE FIRST_VALUE 4 @u BY @n DESC AS f REDUCE COUNT_DISTINCT 1 g AS c => 1 l bar baz hello foo bar f bar baz hello c 2
        FT.AGGREGATE i hello APPLY split(lower(@g)) AS one GROUPBY 1 @one REDUCE COUNT 0 AS c SORTBY 2 @c DESC => 2 one a c 2 one b c c 1
        FT.AGGREGATE i * LOAD 1 @__key LIMIT 1 2 SORTBY 2 @__key DESC => 4 __key d3 __key d2
        FT.AGGREGATE i nothing GROUPBY 0 REDUCE COUNT 0 AS c => 0
        FT.AGGREGATE i world APPLY 1/0 AS a APPLY 2^3^2 AS b APPLY -2^2 AS c APPLY 7.5%2 AS d APPLY `"10"<9` AS e APPLY !1==2 AS f => 1 a nan b 64 c 4 d 1 e 0 f 1
        FT.AGGREGATE i world APPLY timefmt(86400) AS a APPLY month(5000000) AS b APPLY dayofyear(5000000) AS c APPLY parsetime("2020-01-02","%Y-%m-%d") AS d => 1 a 1970-01-02T00:00:00Z b 2678400 c 57 d 1577923200
        FT.AGGREGATE i world APPLY format("%s-%s%%",1,"x") AS a APPLY substr("hello",1,-1) AS b APPLY geodistance(@l,1,3) AS c APPLY contains("aXaX","X") AS d => 1 a 1-x% b ell l 1,2 c 111226.3 d 2"#
    ));
}

#[test]
fn json_paths_may_select_several_values() {
    check(
        r#"
        FT.CREATE j ON JSON SCHEMA $.t AS t TEXT $.a[*] AS a TAG $.n AS n NUMERIC $.v[*] AS v VECTOR FLAT 6 TYPE FLOAT16 DIM 2 DISTANCE_METRIC IP
        JSON.SET one $ `{"t":["ab cd","ef"],"a":["x,y",true,null],"n":[1,7],"v":[[1,0],[0,1]]}`
        JSON.SET two $ `{"t":null,"n":12345678901234567,"v":[[0.5,0.5]]}`
        FT.SEARCH j `"cd ef"` NOCONTENT => 0
        FT.SEARCH j `ab ef @a:{x\,y} @a:{true} @n:[5 9]` RETURN 2 a n => 1 one a x,y n [1,7]
        FT.SEARCH j @n:[2,6] NOCONTENT => 0
        FT.SEARCH j ab RETURN 2 a $.none DIALECT 3 => 1 one a ["x,y",true,null]
        FT.SEARCH j @n:[10,inf] RETURN 1 n => 1 two n 12345678901234567
        FT.AGGREGATE j @n:[10,inf] LOAD * ~> 1 $ {"t":null
    "#,
    );
}

#[test]
fn a_value_of_the_wrong_type_keeps_its_document_out_and_is_counted() {
    check(&format!(
        "{DOCUMENTS}
        HSET d5 t hello n abc => 2
        FT.INFO i ~> indexing failures 1 last indexing error Invalid numeric value: 'abc' last indexing error key d5
        HSET d6 t hello v abc
        HSET d7 t hello l nowhere
        HSET d8 t hello v f:NaN,1
        FT.SEARCH i hello LIMIT 0 0 => 2
        FT.INFO i ~> hash_indexing_failures 4
        HDEL d5 n
        FT.SEARCH i hello LIMIT 0 0 => 3
        FT.INFO i ~> hash_indexing_failures 3"
    ));
}

#[test]
fn what_has_expired_is_neither_found_nor_counted() {
    check(&format!(
        "{DOCUMENTS}
        PEXPIREAT d1 2000
        HPEXPIREAT d2 3000 FIELDS 1 u
        HPEXPIREAT d4 3000 FIELDS 1 other
        FT.SEARCH i bar LIMIT 0 0 => 2
        at 2000
        FT.SEARCH i bar NOCONTENT => 1 d2
        FT.SEARCH i `*=>[KNN 2 @v $v]` PARAMS 2 v f:1,0 DIALECT 2 NOCONTENT => 1 d2
        at 3000
        FT.SEARCH i bar NOCONTENT => 0
        FT.SEARCH i @n:[2,2] RETURN 2 u g => 1 d2 g a
        FT.SEARCH i * LIMIT 0 0 => 2
        FT.INFO i ~> num_docs 2"
    ));
}

#[test]
fn a_filter_admits_a_document_once_the_field_that_kept_it_out_has_expired() {
    check(
        "FT.CREATE i FILTER !exists(@hidden) SCHEMA t TAG
        HSET d t a hidden 1
        HPEXPIREAT d 2000 FIELDS 1 hidden
        FT.SEARCH i * NOCONTENT => 0
        FT.INFO i ~> hash_indexing_failures 0
        at 2000
        FT.SEARCH i @t:{a} NOCONTENT => 1 d
        FT.SEARCH i * NOCONTENT INKEYS 0 => 0",
    );
}

#[test]
fn a_document_with_several_numbers_sorts_by_its_first() {
    let documents = (10..110).map(|nth| format!("JSON.SET d{nth} $ {{\"n\":[{},{}]}}\n", nth / 2, 200 - nth));
    check(&format!(
        "FT.CREATE i ON JSON SCHEMA $.n AS n NUMERIC
        {}
        FT.SEARCH i * NOCONTENT SORTBY n LIMIT 1 2 => 100 d11 d12
        FT.SEARCH i * NOCONTENT SORTBY n DESC LIMIT 0 1 => 100 d108
        FT.AGGREGATE i @n:[190,190] LOAD 1 @n => 1 n [5,190]",
        String::from_iter(documents)
    ));
}

#[test]
fn a_long_chain_of_parentheses_is_a_flat_list() {
    let chain = |first, step: &str| format!("{}{first}{}", "(".repeat(1000), step.repeat(1000));
    check(&format!(
        "{DOCUMENTS}
        FT.SEARCH i `{}` NOCONTENT SORTBY n DIALECT 2 => 2 d1 d2
        FT.SEARCH i `{}` NOCONTENT => 1 d2",
        chain("@n:[2 2]", " | @n:[1 1.5])"),
        chain("@n:[2 9]", " @g:{a})")
    ));
}

#[test]
fn load_of_all_fields_keeps_the_digits_of_the_sorted_one() {
    check(
        "FT.CREATE i SCHEMA n NUMERIC
        HSET d n 1700000000.123456
        FT.AGGREGATE i * LOAD * SORTBY 1 @n => 1 n 1700000000.123456",
    );
}

/// Each query caches the numbers of a few more slots, so only the later ones are answered from the cache.
#[test]
fn a_range_beside_a_tag_stays_right_while_its_numbers_are_cached_and_changed() {
    let mut shards = Shards::new(&[0, 8000], 8 << 20);
    shards.run("FT.CREATE i ON JSON SCHEMA $.t AS t TAG $.n AS n NUMERIC");
    let mut firsts = Vec::from_iter(0..600);
    let store = |shards: &mut Shards, nth: usize, first: usize| {
        let (tag, second) = (nth % 3, first + 50);
        shards.run(&format!(
            r#"JSON.SET d{nth} $ {{"t":"t{tag}","n":[{first},{second}]}}"#
        ));
    };
    (0..600).for_each(|nth| store(&mut shards, nth, nth));
    for round in 0..60 {
        let (nth, range) = (round * 9, 100 + round..=300 - round);
        firsts[nth] = round * 37 % 600;
        store(&mut shards, nth, firsts[nth]);
        let is_in = |first: &&usize| range.contains(first) || range.contains(&(**first + 50));
        let query = format!(
            "FT.SEARCH i `@t:{{t0}} @n:[{} {}]` LIMIT 0 0",
            range.start(),
            range.end()
        );
        assert_eq!(
            shards.run(&query),
            firsts.iter().step_by(3).filter(is_in).count().to_string(),
            "{query}"
        );
    }
}

#[test]
fn a_cursor_stays_with_its_index_when_the_alias_moves() {
    let mut shards = Shards::new(&[0, 8000], 0);
    for name in ["a", "b"] {
        shards.run(&format!("FT.CREATE {name} PREFIX 1 {name} SCHEMA t TAG"));
        (0..20).for_each(|nth| drop(shards.run(&format!("HSET {name}{nth} t {name}"))));
    }
    shards.run("FT.ALIASADD live a");
    let first = shards.run("FT.AGGREGATE live * LOAD 1 t WITHCURSOR COUNT 2");
    shards.run("FT.ALIASUPDATE live b");
    let id = first.rsplit(' ').next().unwrap();
    assert_eq!(shards.run(&format!("FT.CURSOR READ live {id}")), first);
}

#[test]
fn a_cursor_that_holds_its_rows_ends_when_its_user_loses_their_keys() {
    let mut shards = Shards::new(&[0], 0);
    shards.run("FT.CREATE i PREFIX 1 a SCHEMA n NUMERIC");
    (0..5).for_each(|nth| drop(shards.run(&format!("HSET a{nth} n {nth}"))));
    let first = shards.run("FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 1");
    let read = format!("FT.CURSOR READ i {}", first.rsplit(' ').next().unwrap());
    assert!(shards.run(&read).starts_with("5 n 1"));
    shards.readable = vec!["b".into()];
    assert!(shards.run(&read).starts_with("-NOPERM"));
}

#[test]
fn an_aggregation_returns_all_matches_of_a_path_from_the_third_dialect_on() {
    check(
        r#"FT.CREATE i ON JSON SCHEMA $.items[*].q AS q TAG
        JSON.SET d $ {"items":[{"q":"red"},{"q":"blue"}]}
        FT.AGGREGATE i * LOAD 1 @q DIALECT 2 => 1 q red
        FT.AGGREGATE i * LOAD 1 @q APPLY upper(@q) AS u DIALECT 3 => 1 q ["red","blue"] u RED"#,
    );
}

#[test]
fn a_dropped_index_leaves_no_row_although_a_split_comes_between_the_steps() {
    let mut shards = Shards::new(&[0], 0);
    for nth in 0..3000 {
        shards.run(&format!("HSET d{nth} t `runs w{nth}` n {nth} v f:1,{nth}"));
    }
    shards.run("HSET faulty n text");
    shards.run(
        "FT.CREATE i SCHEMA t TEXT SORTABLE n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    );
    shards.finish_tasks();
    assert_eq!(shards.run("FT.DROPINDEX i"), "OK");
    shards.step(0, 100);
    shards.toggle_border(9000);
    assert!(!shards.index_rows().is_empty());
    shards.finish_tasks();
    assert_eq!(shards.index_rows().len(), 0);
}

#[test]
fn a_shard_that_has_all_documents_may_use_all_the_memory_of_a_query() {
    let mut shards = Shards::new(&Vec::from_iter((0..64).map(|nth| nth * 256)), 0);
    shards.run("FT.CREATE i SCHEMA t TEXT NOINDEX");
    shards.run(&format!("HSET d t {}", "a".repeat(3 << 20)));
    assert_eq!(shards.run("FT.SEARCH i * NOCONTENT SORTBY t"), "1 d");
}

#[test]
fn indexes_are_altered_aliased_and_dropped() {
    check(&format!(
        "{DOCUMENTS}
        FT.CREATE i SCHEMA a TAG => -Index already exists
        FT.ALTER i SCHEMA ADD other NUMERIC
        FT.ALTER i SCHEMA ADD t TAG => -Duplicate field in schema - t
        FT.ALTER i SCHEMA ADD sortable TAG ~> -
        FT.ALIASADD now i
        FT.SEARCH now @other:[1,1] => 1 d4 other 1
        FT.CREATE later SKIPINITIALSCAN FILTER `@n > 1 && startswith(@__key, 'd')` SCORE_FIELD s PAYLOAD_FIELD p SCHEMA t TEXT
        FT.ALIASADD now later => -Alias already exists
        FT.ALIASUPDATE now later
        HSET d1 n 1
        HSET d2 s 0.5 p load
        FT.SEARCH now hello SCORER DOCSCORE WITHSCORES WITHPAYLOADS NOCONTENT => 1 d2 0.500000 load
        FT._LIST => i later
        FT.DROPINDEX now
        FT.SEARCH now * => -now: no such index
        FT.ALIASDEL now => -Alias does not exist
        FT._LIST => i"
    ));
}

#[test]
fn a_user_needs_all_keys_of_an_index() {
    let mut shards = Shards::new(&[0, 8000], 0);
    shards.run("FT.CREATE i PREFIX 2 a:1 b: SCHEMA t TAG");
    for (readable, is_allowed) in [
        (&["a:"][..], false),
        (&["a:12", "b"], false),
        (&["a:", "b:"], true),
    ] {
        shards.readable = readable.iter().map(|prefix| (*prefix).into()).collect();
        for command in ["FT.SEARCH i *", "FT.AGGREGATE i *", "FT.INFO i", "FT.TAGVALS i t"] {
            assert_eq!(
                shards.run(command).starts_with("-NOPERM"),
                !is_allowed,
                "{command} for {readable:?}"
            );
        }
    }
}

#[test]
fn cursors_that_nobody_reads_make_room_and_expire() {
    let mut shards = Shards::new(&[0], 0);
    shards.run("FT.CREATE i SCHEMA n NUMERIC");
    (0..200).for_each(|nth| drop(shards.run(&format!("HSET {nth} n {nth}"))));
    let mut open = |steps| {
        shards.now_ms += 1;
        shards
            .run(&format!("FT.AGGREGATE i * {steps} WITHCURSOR COUNT 1 MAXIDLE 50"))
            .rsplit(' ')
            .next()
            .unwrap()
            .to_owned()
    };
    let small = open("LOAD 1 n");
    let large = Vec::from_iter((0..20).map(|_| open("SORTBY 1 @n MAX 200")));
    assert_eq!(
        shards.run(&format!("FT.CURSOR READ i {}", large[0])),
        "-Cursor not found"
    );
    assert_eq!(
        shards.run(&format!("FT.CURSOR READ i {} COUNT 2", large[19])),
        format!("200 n 1 n 2 {}", large[19])
    );
    assert!(shards.run(&format!("FT.CURSOR READ i {small}")).ends_with(&small));
    shards.now_ms += 50;
    assert_eq!(
        shards.run(&format!("FT.CURSOR DEL i {small}")),
        "-Cursor does not exist"
    );
}
