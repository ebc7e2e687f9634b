//! Results that a library computes and replicas store, as data or as a session's reply. If an update of the library changes
//! one, replicas of two releases would differ during an upgrade, and old logs would replay differently.
//!
//! The digests are those of release 0.1.4. Never regenerate them: keep the old code for old revisions instead.

use quorate_proto::Resp;
use quorate_random::{hash_bytes, mix};

use crate::redis::line;
use crate::redis::peer::Ours;

/// A new implementation of a function mostly gives the same bits, so each case runs with many inputs.
const INPUTS: usize = 300;

/// What decides the result, commands in which each `#` stands for six varying digits, and the digest of the last one's replies.
#[rustfmt::skip]
const CASES: &[(&str, &str, u64)] = &[
    ("libm's log, and crc", "del k; bf.reserve k 0.0# 9; dump k", 0xcafd_9dbc_1d15_9586),
    ("libm's pow", "json.set k $ 1.#; json.numpowby k $ 9.#", 0xfd86_ac62_13ec_5626),
    ("libm's sin, cos, atan2 and hypot", "geoadd k 5.# 5.# m; geosearchstore to k bypolygon 3 0.# 0.# 30.# 0.# 0.# 30.# storedist; zscore to m", 0x20fc_cbc5_d2ac_fbf0),
    ("libm's asin", "geoadd k 5.# 5.# m; geosearchstore to k fromlonlat 70.# -40.# byradius 20000 km storedist; zscore to m", 0x272b_0976_003a_0f09),
    ("jiter and ryu", r#"json.set k $ [1.#e-7,-2.#e21,1##,0.###,"\u00e9#"]; json.get k"#, 0xf085_3b37_ee7f_e6b8),
    ("regex-lite", r##"json.set k $ ["#","#","a#"]; json.get k $[?@=~"^(?i)A?[0-4]\\d{2,4}[^7]\\d$"]"##, 0xe3e6_dcc9_aec2_ddbb),
    ("siphasher, in the order of keys", "set # v; scan 0 count 3", 0xab7b_a7f3_fd70_4c19),
    ("siphasher, in the order of members", "sadd k a# b#; sscan k 0 count 3", 0xce3a_53fe_22ce_0310),
    ("xxhash-rust", "append k #; digest k", 0x8e06_6e61_f923_7de1),
    ("the standard library's floats", "incrbyfloat k 1.#e-3; zincrby z 1.#e19 m; zscan z 0", 0x889e_ca78_04c5_d519),
];

#[test]
fn libraries_compute_what_they_did_in_the_last_release() {
    for (library, template, expected) in CASES {
        let (mut ours, mut number, mut digest) = (Ours::default(), 1u64, 0);
        ours.ask("select 1");
        for _ in 0..INPUTS {
            let mut commands = (*template).to_owned();
            while commands.contains('#') {
                number = number * 48_271 % 2_147_483_647;
                commands = commands.replacen('#', &format!("{:06}", number % 1_000_000), 1);
            }
            let replies = Vec::from_iter(commands.split("; ").map(|text| ours.run(&line(text), Resp::Two)));
            digest = mix(digest, hash_bytes(replies.last().unwrap()));
        }
        assert_eq!(digest, *expected, "{library}");
    }
}
