//! JSON documents: long ones, which are stored in chunks, the limits, and damaged input.

use quorate_random::Rng;

use super::{damaged, send};
use crate::redis::peer::Ours;

#[test]
fn an_array_of_many_chunks_changes_like_a_vector_and_leaves_no_rows() {
    let (mut ours, mut rng, mut model) = (Ours::default(), Rng::new(1), vec!["0".to_owned()]);
    ours.ask("select 1");
    ours.ask("json.set k $ [0]");
    for step in 0..400 {
        // Few different letters, so that chunks also match at the wrong places.
        let value = format!(
            "\"{}\"",
            rng.pick(&["a", "b"]).repeat(rng.range_log(1, 20_000) as usize)
        );
        let at = rng.below(model.len() as u64) as usize;
        if rng.one_in(8) && at > 0 {
            let end = model.len().min(at + rng.range_log(1, 40) as usize);
            ours.ask(&format!("json.del k $[{at}:{end}]"));
            model.drain(at..end);
        } else if rng.one_in(3) {
            ours.ask(&format!("json.set k $[{at}] {value}"));
            model[at] = value;
        } else {
            ours.ask(&format!("json.arrinsert k $ {} {value}", at + 1));
            model.insert(at + 1, value);
        }
        let text = format!("[{}]", model.join(","));
        assert!(ours.ask("json.get k") == text, "step {step}");
        while ours.sweep_databases() {}
        assert!(ours.bytes() < text.len() + text.len() / 100 + 300, "step {step}");
    }
}

#[test]
fn ordinary_conditions_are_within_the_limit_on_a_long_array() {
    let mut ours = Ours::default();
    let others = format!(r#"{{"id":"{}","price":30}},"#, "0".repeat(36)).repeat(20_000);
    ours.ask(&format!(
        r#"json.set k $ {{"items":[{others}{{"id":"ffffffff","price":3}}],"limit":10}}"#
    ));
    for condition in ["@.price<$.limit", "@.id=~'^f{8}'"] {
        assert_eq!(
            ours.ask(&format!("json.get k $.items[?({condition})].price")),
            "[3]"
        );
    }
}

/// About 0.9 MB each: the keys `object` and `array`, with 10,000 users at `$.users`.
fn users(ours: &mut Ours) {
    let user =
        |n| format!(r#"{{"name":"user{n}","mail":"user{n}@example.test","roles":["read","write"],"n":{n}}}"#);
    let members = Vec::from_iter((0..10_000).map(|n| format!(r#""u{n}":{}"#, user(n))));
    ours.ask(&format!(
        r#"json.set object $ {{"users":{{{}}}}}"#,
        members.join(",")
    ));
    let elements = Vec::from_iter((0..10_000).map(user));
    ours.ask(&format!(
        r#"json.set array $ {{"users":[{}]}}"#,
        elements.join(",")
    ));
}

#[test]
fn hundreds_of_names_or_indexes_are_within_the_limit() {
    let mut ours = Ours::default();
    users(&mut ours);
    let wanted = Vec::from_iter((0..10_000).step_by(20).rev());
    type Selector = fn(i32) -> String;
    let selectors: [(&str, Selector); 3] = [
        ("object", |n| format!("'u{n}'")),
        ("array", |n| n.to_string()),
        ("array", |n| (n - 10_000).to_string()),
    ];
    for (key, selector) in selectors {
        let each =
            |text: &dyn Fn(i32) -> String, gap| Vec::from_iter(wanted.iter().map(|n| text(*n))).join(gap);
        let path = |n| format!("$.users[{}].n", selector(n));
        let union = format!("$.users[{},{}].n", each(&selector, ","), selector(99_999));
        let numbers = format!("[{}]", each(&|n| n.to_string(), ","));
        assert_eq!(ours.ask(&format!("json.get {key} {union}")), numbers);
        assert_eq!(
            ours.ask(&format!("json.get {key} {}", each(&path, " "))),
            format!("{{{}}}", each(&|n| format!("\"{}\":[{n}]", path(n)), ","))
        );
    }
}

#[test]
fn patterns_for_addresses_are_within_the_limit() {
    let mut ours = Ours::default();
    users(&mut ours);
    for pattern in [
        "^[a-zA-Z0-9._%+-]{1,64}@[a-zA-Z0-9.-]{1,255}$",
        r"^[\w.]{1,64}@[a-z.]{1,99}\.[a-z]{2,6}$",
        "^.{1,500}$",
    ] {
        let reply = ours.ask(&format!("json.get object $.users[?(@.mail=~'{pattern}')].n"));
        assert_eq!(reply.split(',').count(), 10_000, "{pattern}: {reply:.99}");
    }
    // Here even the first byte of each string reaches all states.
    let reply = ours.ask("json.get object $.users[?(@.mail=~'(?:a?){5000}x')].n");
    assert!(reply.contains("too many steps"), "{reply:.99}");
}

#[test]
fn what_exceeds_a_limit_is_refused_and_changes_nothing() {
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let mut ours = Ours::default();
    let (document, long) = (format!(r#"{{"s":"x","a":{}}}"#, nested(127)), "x".repeat(1 << 20));
    assert_eq!(ours.ask(&format!("json.set k $ {document}")), "OK");
    for (command, cause) in [
        (format!("json.set k $ {}", nested(129)), "deeper than 128"),
        (format!("json.set k $ {}", nested(100_000)), "deeper than 128"),
        (format!("json.set k $.b {}", nested(128)), "deeper than 128"),
        (format!("json.merge k $.s {}", nested(128)), "deeper than 128"),
        ("json.arrappend k $..* []".into(), "deeper than 128"),
        ("json.del k $..[?@..[?@..[?@..x]]]".into(), "too many steps"),
        (
            format!("json.del k $[?{}", "(".repeat(10_000)),
            "at most 32 levels",
        ),
        (format!("json.del k {long}"), "longer than 64 KiB"),
        (
            "json.del k $[?@=~'((x{99}){99}){99}']".into(),
            "invalid regular expression",
        ),
        (
            format!("json.del k $[?@=~'{}x{{9999}}']", "()".repeat(200)),
            "too many groups",
        ),
        (format!("json.arrappend k $..* \"{long}\""), "longer than 64 MiB"),
        (format!("json.get k newline {long}"), "64 MiB"),
    ] {
        let reply = ours.ask(&command);
        assert!(
            reply.starts_with("ERR") && reply.contains(cause),
            "{command:.60}: {reply:.99}"
        );
        assert_eq!(ours.ask("json.get k"), document);
    }
}

#[test]
fn the_matches_of_a_path_and_of_its_conditions_are_limited_together() {
    let mut ours = Ours::default();
    ours.ask("json.set k $ [[0]]");
    let times = |count| format!("[{}]", vec!["0"; count].join(","));
    let (most, too_many) = (times(800).repeat(2), times(1100).repeat(2));
    assert_eq!(ours.ask(&format!("json.get k $[?${most}==0]")), "[[0]]");
    for path in [
        format!("${too_many}"),
        format!("$[?${too_many}]"),
        format!("$[?${most}==1||${most}==1]"),
    ] {
        let reply = ours.ask(&format!("json.del k {path}"));
        assert!(reply.contains("matches more than"), "{reply}");
    }
}

const DOCUMENT: &str = r#"{"a":[1,-2.5e3,[[],{}],"]\"\\"], "b":{"a":[true,null],"é\u00e9":"x,y"},"c":0}"#;
const PATHS: [&str; 6] = [
    "$..a[0,-1]",
    "$..*..*",
    "b['é\\u00e9']",
    "$.a[3:0:-1]",
    "$..[?(@.a[0]==true||!(@<1))]",
    "$..[?@=~'^x.*']",
];

#[test]
fn damaged_paths_and_values_are_refused_or_leave_a_canonical_document() {
    let (mut ours, mut rng, mut outcomes) = (Ours::default(), Rng::new(2), [0; 2]);
    for _ in 0..6000 {
        send(&mut ours, &[b"json.set", b"k", b"$", DOCUMENT.as_bytes()]);
        let before = ours.ask("json.get k");
        let [path, value] = [*rng.pick(&PATHS), DOCUMENT].map(|valid| {
            if rng.one_in(2) {
                damaged(&mut rng, valid.as_bytes())
            } else {
                valid.into()
            }
        });
        let shapes = [
            "set V",
            "merge V",
            "del",
            "clear",
            "arrappend V",
            "arrinsert 0 V",
            "arrpop 0",
            "arrtrim 1 2",
            "toggle",
            "nummultby 3",
            "strappend \"\\n\"",
            "resp",
        ];
        let shape = format!("json.{}", rng.pick(&shapes));
        let mut words = Vec::from_iter(
            shape
                .split(' ')
                .map(|word| if word == "V" { &value[..] } else { word.as_bytes() }),
        );
        words.splice(1..1, [b"k", &path[..]]);
        let is_refused = send(&mut ours, &words).starts_with(b"ERR");
        let (after, case) = (
            ours.ask("json.get k"),
            words.join(&b' ').escape_ascii().to_string(),
        );
        outcomes[0] += u32::from(is_refused);
        if after != before {
            outcomes[1] += 1;
            assert!(!is_refused, "{case}");
            ours.ask("del copy");
            send(&mut ours, &[b"json.set", b"copy", b"$", after.as_bytes()]);
            assert_eq!(ours.ask("json.get copy"), after, "{case}");
        }
    }
    assert!(outcomes.iter().all(|count| *count > 1000), "{outcomes:?}");
}
