//! Geospatial commands, compared with Redis.

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;

use super::{Beside, COMMANDS, command, compare, key, line, word};

pub(crate) const CASES: &[&str] = &[
    "geoadd g 13.361389 38.115556 palermo 15.087269 37.502669 catania",
    "geoadd g 13.361389 38.115556",
    "geoadd g nx",
    "geoadd g nx ch xx",
    "geoadd g nx xx 1 2 a",
    "geoadd g nx ch 13.4 38 palermo 2.35 48.85 paris",
    "geoadd g xx ch 13.4 38 palermo 2.35 48.85 london",
    "geoadd g x 38 a",
    "geoadd g 1 x a",
    "geoadd g 181 38 a",
    "geoadd g 1 86 a",
    "geoadd g inf -inf a",
    "geoadd g nan 1 a",
    "geoadd g 1 2 a 1 86 b",
    "geoadd g 180 85.05112878 corner -180 -85.05112878 edge",
    "zrange g 0 -1 withscores",
    "geohash g palermo none corner edge",
    "geohash none palermo",
    "geohash g",
    "geopos none palermo",
    "geopos g none",
    "geopos g",
    "geodist g palermo catania",
    "geodist g palermo catania KM",
    "geodist g palermo catania mi",
    "geodist g palermo catania ft",
    "geodist g palermo catania yard",
    "geodist none palermo catania yard",
    "geodist g palermo catania m m",
    "geodist g palermo none",
    "geodist none palermo catania",
    "geodist g palermo palermo",
    "geodist g corner edge",
    "set s text",
    "geoadd s 1 2 a",
    "geoadd s 1 x a",
    "geohash s a",
    "geopos s a",
    "geodist s a b",
    "geodist s a b yard",
    "georadius s x 1 1 m",
    "georadiusbymember s a x m",
    "geosearch s fromlonlat 1 x byradius 1 m",
    "geosearchstore t s fromlonlat 1 x byradius 1 m",
    "georadius g 15 37 200 km",
    "georadius g 15 37 200 km withdist withhash",
    "georadius g 15 37 200 km withhash desc",
    "georadius g 15 37 200 km count 1",
    "georadius g 15 37 200 km count 1 any",
    "georadius g 15 37 200 km any",
    "georadius g 15 37 200 km count 0",
    "georadius g 15 37 200 km count x",
    "georadius g 15 37 200 km count",
    "georadius g 15 37 200 km nonsense",
    "georadius g 15 37 200 yard",
    "georadius g 15 37 -1 km",
    "georadius g 15 37 x km",
    "georadius g 15 137 x km",
    "georadius none 15 137 x km",
    "georadius none 15 37 1 km",
    "georadius none 15 37 1 km store t",
    "georadius g 15 37 200 km store t",
    "zrange t 0 -1 withscores",
    "georadius g 15 37 200 km store t storedist u",
    "georadius g 15 37 200 km storedist t withdist",
    "georadius g 15 37 200 km store",
    "georadius g 15 37 0 km store t",
    "exists t",
    "georadius_ro g 15 37 200 km store t",
    "georadius_ro g 15 37 200 km asc",
    "georadiusbymember g palermo 200 km",
    "georadiusbymember g none 200 km",
    "georadiusbymember g none x km",
    "georadiusbymember none palermo x yard",
    "georadiusbymember none palermo x yard count",
    "georadiusbymember none palermo x yard store t",
    "georadiusbymember_ro g palermo 200 km withdist",
    "georadiusbymember_ro g palermo 200 km storedist t",
    "geosearch g frommember palermo byradius 200 km",
    "geosearch g frommember palermo frommember catania byradius 200 km asc",
    "geosearch g frommember palermo fromlonlat 1 2 byradius 200 km",
    "geosearch g fromlonlat 1 2 frommember palermo byradius 200 km",
    "geosearch g fromlonlat 1 2 byradius 200 km bybox 1 1 km",
    "geosearch g fromlonlat 1 2 bybox 1 1 km byradius 200 km",
    "geosearch g fromlonlat 15 37 bybox 400 400 km withdist desc",
    "geosearch g fromlonlat 15 37 bybox 400 -1 km",
    "geosearch g fromlonlat 15 37 bybox x -1 km",
    "geosearch g fromlonlat 15 37 bybox 1 x km",
    "geosearch g fromlonlat 15 37 bybox 1 1 yard",
    "geosearch g fromlonlat 15 37 bybox 0 0 km",
    "geosearch g fromlonlat 15 37 asc desc any",
    "GeoSearch g byradius 1 km asc desc any",
    "geosearch none frommember a byradius 1 km",
    "geosearch none frommember a asc desc any",
    "geosearch g frommember none byradius 1 km",
    "geosearch g fromlonlat 15 37 byradius 1 km any",
    "geosearch g fromlonlat 15 37 byradius 1 km storedist",
    "geosearch g fromlonlat 15 37 byradius 1 km store t",
    "geosearch g fromlonlat 15 37 byradius inf km asc",
    "geosearch g fromlonlat 15 37 byradius 30000 km asc withdist",
    "geosearchstore t g fromlonlat 15 37 byradius 200 km",
    "zrange t 0 -1 withscores",
    "geosearchstore t g fromlonlat 15 37 byradius 200 km storedist count 1",
    "zcard t",
    "geosearchstore t g fromlonlat 15 37 byradius 200 km withdist",
    "GEOSEARCHSTORE t g fromlonlat 15 37 asc desc asc",
    "geosearchstore t none fromlonlat 15 37 byradius 200 km",
    "exists t",
    "zadd z -1 a 1e300 b inf c -inf d 0.5 e 9e18 f 1e19 g 4503599627370496 h 12345678901234567 i",
    "geohash z a b c d e f g h i",
    "geodist z a e",
    "geodist z h i",
    "georadius z 0 0 30000 km asc",
];

/// With places.
const PLACES: &[&str] = &[
    "geoadd g 13.361389 38.115556 palermo 15.087269 37.502669 catania -0.0000001 0 null",
    "geopos g palermo none catania null",
    "geosearch g frommember palermo byradius 200 km withcoord withdist withhash asc",
    "georadius g 15 37 200 km withcoord store t",
    "zadd z -1 a 1e300 b inf c -inf d 0.5 e 9e18 f 1e19 g 4503599627370496 h 12345678901234567 i",
    "geopos z a b c d e f g h i",
];

/// All over the earth, or near to each other.
fn place(rng: &mut Rng) -> [String; 2] {
    let part = |rng: &mut Rng| rng.below(2_000_001) as f64 / 1_000_000.0 - 1.0;
    let (x, y) = (part(rng), part(rng));
    match rng.below(4) {
        0 => [(x * 180.0).to_string(), (y * 85.0).to_string()],
        1 => [(x * 180.0).to_string(), (80.0 + y * 5.0).to_string()],
        2 => [(179.0 + x).to_string(), (y * 5.0).to_string()],
        _ => [(15.0 + x).to_string(), (37.0 + y).to_string()],
    }
}

fn member(rng: &mut Rng) -> String {
    format!("m{}", rng.range_log(1, 400))
}

fn length(rng: &mut Rng) -> String {
    rng.range_log(1, 30_000_000).to_string()
}

fn unit(rng: &mut Rng) -> String {
    word(rng, &["m", "m", "km", "ft", "mi"])
}

/// A search, without the options for what it replies.
fn search(rng: &mut Rng) -> Vec<String> {
    let mut words = if rng.one_in(3) {
        vec!["frommember".to_owned(), member(rng)]
    } else {
        let [longitude, latitude] = place(rng);
        vec!["fromlonlat".to_owned(), longitude, latitude]
    };
    if rng.one_in(2) {
        words.extend(["byradius".to_owned(), length(rng), unit(rng)]);
    } else {
        words.extend(["bybox".to_owned(), length(rng), length(rng), unit(rng)]);
    }
    words.extend(match rng.below(6) {
        0 => vec!["asc".to_owned()],
        1 => vec!["desc".to_owned()],
        2 => vec!["count".to_owned(), rng.range_log(1, 30).to_string()],
        3 => vec![
            "count".to_owned(),
            rng.range_log(1, 30).to_string(),
            "any".to_owned(),
        ],
        _ => vec![],
    });
    words
}

fn words(first: &[&str], rest: &[String]) -> Vec<Bytes> {
    let rest = rest.iter().map(String::as_str);
    command(&first.iter().copied().chain(rest).collect::<Vec<_>>())
}

pub(crate) fn generate(rng: &mut Rng) -> Vec<Bytes> {
    let (key, one) = (key(rng), member(rng));
    match rng.below(16) {
        0..=3 => {
            let mut rest = Vec::new();
            for _ in 0..rng.range_log(1, 100) {
                rest.extend(place(rng));
                rest.push(member(rng));
            }
            words(&["geoadd", &key], &rest)
        }
        4 => command(&["zrem", &key, &one, &member(rng), &member(rng)]),
        5..=6 => command(&["geodist", &key, &one, &member(rng), &unit(rng)]),
        7 => command(&["geohash", &key, &one, &member(rng)]),
        8 => {
            let [longitude, latitude] = place(rng);
            command(&[
                "georadius",
                &key,
                &longitude,
                &latitude,
                &length(rng),
                "m",
                "withdist",
            ])
        }
        9 => command(&[
            "georadiusbymember",
            &key,
            &one,
            &length(rng),
            &unit(rng),
            "withhash",
        ]),
        10 => words(&["geosearchstore", &super::key(rng), &key], &search(rng)),
        11 => command(&["zrange", &key, "0", "5", "withscores"]),
        12 if rng.one_in(4) => command(&["set", &key, "text"]),
        13 => words(&["geosearch", &key], &search(rng)),
        _ => words(&["geosearch", &key, "withdist", "withhash"], &search(rng)),
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn places_are_those_of_redis() {
    compare(9, CASES, generate);
}

#[test]
#[ignore = "needs Redis 8"]
fn coordinates_are_those_of_redis() {
    for version in [Resp::Two, Resp::Three] {
        let mut beside = Beside::new(version);
        for case in PLACES {
            beside.run(&line(case));
        }
        let mut rng = Rng::new(10);
        for _ in 0..COMMANDS / 40 {
            let ([longitude, latitude], member) = (place(&mut rng), member(&mut rng));
            beside.run(&command(&["geoadd", "g", &longitude, &latitude, &member]));
            beside.run(&command(&["geopos", "g", &member]));
        }
    }
}
