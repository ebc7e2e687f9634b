//! Differential tests of the library functions written in Rust: generated input, compared with a real Redis.
//!
//! `QUORATE_SCRIPT_CASES` sets how many cases each test runs.

use bytes::Bytes;
use quorate_random::Rng;

use crate::peer::Pair;

/// Shows results exactly, which the conversion to a reply would not.
const SHOW: &str = "local function show(...) local o={} for i=1,select('#',...) do local v=select(i,...) \
    if type(v)=='table' then o[i]={} for k,e in pairs(v) do table.insert(o[i],show(k,e)) end \
    elseif v~=v then o[i]='nan' elseif type(v)=='number' then o[i]=('%.17g'):format(v) else o[i]=tostring(v) end \
    end return o end ";

fn compare(generate: fn(&mut Rng) -> (String, Vec<Bytes>)) {
    let mut pair = Pair::start();
    let cases = std::env::var("QUORATE_SCRIPT_CASES").map_or(1500, |cases| cases.parse().unwrap());
    let answered = (0..cases).filter(|&seed| {
        let (source, args) = generate(&mut Rng::new(seed));
        pair.compare(&format!("{SHOW}{source}"), &args)
    });
    let answered = answered.count() as u64;
    pair.assert_alike();
    assert!(answered > cases / 20, "nearly all cases are errors");
}

/// One of some words that have `|` between them.
fn one(rng: &mut Rng, words: &'static str) -> &'static str {
    rng.pick::<&str>(&words.split('|').collect::<Vec<_>>())
}

fn some(rng: &mut Rng, words: &'static str, most: u64) -> Bytes {
    (0..rng.below(most + 1))
        .map(|_| one(rng, words))
        .collect::<String>()
        .into()
}

fn number(rng: &mut Rng) -> String {
    let sign = one(rng, "|-");
    match rng.below(4) {
        0 => format!("{sign}{}", rng.below(300)),
        1 => format!("({sign}2^{}+{})", rng.below(63), one(rng, "-1|0|1")),
        2 => format!("{sign}{}/8", rng.below(1000)),
        _ => format!("{sign}{}e-{}", rng.below(1 << 53), rng.below(25)),
    }
}

fn value(rng: &mut Rng, depth: u64) -> String {
    match rng.below(if depth == 0 { 4 } else { 7 }) {
        0 | 1 => number(rng),
        2 => one(rng, "true|false|nil|cjson.null|{}").to_owned(),
        3 => format!("('\\{}a'):rep({})", rng.below(256), one(rng, "0|1|15|16|127|128")),
        kind => {
            let members = (0..rng.range_log(1, 20)).map(|_| {
                let key = if kind == 4 {
                    one(rng, "a=|b=|id=|name=|[1]=|[3]=|[12]=|[0]=|[1.5]=|")
                } else {
                    ""
                };
                format!("{key}{},", value(rng, depth - 1))
            });
            format!("{{{}}}", members.collect::<String>())
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn patterns_match_as_in_redis() {
    compare(|rng| {
        let source = one(
            rng,
            "return show(ARGV[1]:find(ARGV[2],ARGV[4]))|return show(ARGV[1]:find(ARGV[2],ARGV[4],true))|\
             return show(string.match(ARGV[1],ARGV[2]))|return show(ARGV[1]:gsub(ARGV[2],ARGV[3]))|\
             return show(ARGV[1]:gsub(ARGV[2],function(a,b) return b end,ARGV[4]))|\
             local o={} for a,b in ARGV[1]:gmatch(ARGV[2]) do o[#o+1]=show(a,b) end return o",
        );
        let items = "a|a|b|.|.|*|+|-|?|(|)|(.)|(a*)|()|%a|%d|%S|%s|%p|%z|%|[|]|[ab]|[^a]|[a-c]|[%d-]|^|$|%b()|%f[%w]|%1|\0";
        let text = some(rng, "a|a|a|b|b|C|1| |\x0b|(|)|]|-|%|^|\0|é", 10);
        let (pattern, template) = (some(rng, items, 5), some(rng, "x|%0|%1|%2|%%|%", 3));
        (
            source.to_owned(),
            vec![text, pattern, template, one(rng, "1|1|0|2|-2|-30|30").into()],
        )
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn values_are_encoded_as_by_redis() {
    compare(|rng| {
        let usage = one(
            rng,
            "local t=cjson.encode(v) return {t,show(cjson.decode(t))}|\
             local t=cmsgpack.pack(v) return {t,show(cmsgpack.unpack(t))}|return {v,show(v)}",
        );
        (format!("local v={} {usage}", value(rng, 2)), Vec::new())
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn broken_json_is_read_as_by_redis() {
    compare(|rng| {
        let pieces = "[|]|{|}|,|:| |\"|\"a\"|{\"k\":|[1,|1|0|-|+|.|e|x|true|null|inf|nan|\\|\\n|\\u00e9|\\ud83d|\\ude00|\0";
        let text = if rng.one_in(2) {
            some(rng, pieces, 5)
        } else {
            let whole = br#"{"a":[1.5e3,-2,"b\n\u00e9\ud83d\ude00",null],"c":{"d":true}}"#;
            let at = rng.below(whole.len() as u64) as usize;
            [
                &whole[..at],
                &some(rng, pieces, 1),
                &whole[at + rng.below(2) as usize..],
            ]
            .concat()
            .into()
        };
        ("return show(cjson.decode(ARGV[1]))".to_owned(), vec![text])
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn any_bytes_are_unpacked_as_by_redis() {
    compare(|rng| {
        // Tables as keys would come in the order of their addresses, so a map has one key at most.
        let bytes = (0..rng.below(12)).map(|_| match rng.below(3) {
            0 => rng.range(0xc0, 0xdd) as u8,
            _ => *rng.pick(&[0, 0, 1, 2, 0x7f, 0x80, 0x81, 0x92, 0xa1, 0xe0, 0xff]),
        });
        (
            "return show(cmsgpack.unpack(ARGV[1]))".to_owned(),
            vec![bytes.collect()],
        )
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn structs_are_laid_out_as_by_redis() {
    compare(|rng| {
        let format = some(rng, "b|B|h|H|l|L|T|i|I|i3|I5|I12|x|f|d|s|c|c2|c0|<|>|!|!2| ", 5);
        let values: Vec<_> = (0..5).map(|_| number(rng)).collect();
        let source = format!(
            "local t=struct.pack(ARGV[1],{}) \
             return {{t,show(pcall(struct.unpack,ARGV[1],t)),show(pcall(struct.size,ARGV[1]))}}",
            values.join(",")
        );
        (source, vec![format])
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn numbers_are_treated_as_by_redis() {
    compare(|rng| {
        let function = one(
            rng,
            "tobit|bnot|bswap|band|bor|bxor|lshift|rshift|arshift|rol|ror",
        );
        let (a, b) = (number(rng), number(rng));
        let source = format!("return {{bit.{function}({a},{b}),tostring({a}),redis.call('echo',{b})}}");
        (source, Vec::new())
    });
}

#[test]
#[ignore = "needs Redis 8"]
fn equal_elements_are_sorted_as_by_redis() {
    compare(|rng| {
        let list: String = (0..rng.below(40))
            .map(|index| format!("'{}:{index}',", rng.below(6)))
            .collect();
        let order = one(
            rng,
            "nil|function(a,b) return a:byte()<b:byte() end|function(a,b) return a:byte()>b:byte() end|\
             function(a,b) return tostring(a):byte()<=tostring(b):byte() end",
        );
        (
            format!("local t={{{list}}} table.sort(t,{order}) return t"),
            Vec::new(),
        )
    });
}
