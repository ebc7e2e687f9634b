//! A long JSON document is stored in chunks. Each chunk's *summary* records nesting depth and commas, so that a path
//! search can skip the chunk. Summaries change no reply, and no stored row before cluster version 19.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::Stored;
use quorate_proto::Resp;
use quorate_random::{hash_bytes, mix};
use quorate_testing::setting;

use super::{Documents, send};
use crate::redis::peer::Ours;

/// The text of the only document, if that has summaries. Checks them byte by byte, as docs/internals/formats-engine.md
/// defines them.
fn summarized_text(ours: &Ours) -> Option<Vec<u8>> {
    let (_, value) = ours.rows().find(|(row, _)| row[0] == b'd')?;
    let payload = Stored::decode(value).unwrap().payload;
    if payload[0] == 0 || payload[24] >> 7 == 0 {
        return None;
    }
    let generation = u64::from_le_bytes(payload[1..9].try_into().unwrap()).to_be_bytes();
    let own = (ours.rows()).filter(|(row, _)| row[0] == b'e' && row[7..15] == generation);
    let rows = BTreeMap::from_iter(own.map(|(row, text)| ([row[18], row[17]], text)));
    let (chunks, summaries) = payload[33..].as_chunks::<4>().0.split_at(rows.len());
    assert_eq!(chunks.len(), summaries.len());
    let (mut text, mut depth, mut is_in_string, mut is_escaped) = (Vec::new(), 0, false, false);
    for (chunk, summary) in chunks.iter().zip(summaries) {
        let own = rows[&chunk[..2]];
        assert!((4096..=8192).contains(&own.len()));
        let flags = u16::from(is_in_string) << 15 | u16::from(is_escaped) << 14;
        let (first, mut least, mut commas) = (depth, depth, [0; 256]);
        for byte in own {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'\\' => is_escaped = true,
                b'"' => is_in_string = !is_in_string,
                _ if is_in_string => {}
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth -= 1,
                b',' => commas[usize::from(depth)] += 1,
                _ => {}
            }
            least = least.min(depth);
        }
        let [low, high] = (commas[usize::from(least)] | flags).to_le_bytes();
        assert_eq!(*summary, [first, least, low, high], "at byte {}", text.len());
        text.extend_from_slice(own);
    }
    Some(text)
}

fn shown(words: &[Bytes]) -> String {
    String::from_iter(
        words
            .iter()
            .map(|word| format!("{:.80} ", word.escape_ascii().to_string())),
    )
}

#[test]
fn a_search_by_summaries_gives_what_one_of_the_whole_text_does() {
    let (first, mut summarized) = (setting("QUORATE_SEED", 1), 0);
    let commands = setting("QUORATE_COMMANDS", 4000);
    for seed in first..first + commands / 200 {
        let (mut documents, mut ours) = (Documents::new(seed), Ours::default());
        for step in 0..200 {
            // The document begins in the old layout, and entries of old revisions still come after the switch.
            let is_old = step < 5 || step % 7 == 0;
            ours.cluster_version =
                is_old.then_some(quorate_model_redis::commands::spec::Addition::ModuleTypes.version());
            let (mut words, mut reply) = documents.step();
            if words[0] == "json.set" && words.len() == 4 && step % 2 == 0 {
                words[0] = "json.mset".into();
                if reply == b"$-1\r\n" {
                    reply = b"+OK\r\n".into();
                }
            }
            let case = format!("seed {seed}, step {step}: {}", shown(&words));
            assert!(ours.run(&words, Resp::Two) == reply, "{case}");
            if step % 50 == 48 && ours.ask("exists k") == "1" {
                let payload = send(&mut ours, &[b"dump", b"k"]);
                assert_eq!(
                    send(&mut ours, &[b"restore", b"k", b"0", &payload, b"replace"]),
                    b"OK"
                );
            }
            let text = summarized_text(&ours).inspect(|_| summarized += 1);
            let text = text.unwrap_or_else(|| ours.ask("json.get k").into());
            assert!(text == documents.plain.ask("json.get k").as_bytes(), "{case}");
        }
    }
    assert!(summarized > commands / 2, "{summarized}");
}

#[test]
fn chunks_that_keep_their_text_get_new_summaries_if_their_backslashes_pair_up_differently() {
    let (mut ours, backslashes) = (Ours::default(), r"\\".repeat(20_000));
    for start in ["a", "aa"] {
        ours.ask(&format!(r#"json.set k $ ["{start}{backslashes}n",1]"#));
        ours.ask(&format!(r#"json.set k $[0] "b{backslashes}\n""#));
        assert!(summarized_text(&ours).is_some());
        assert_eq!(ours.ask("json.get k $[1]"), "[1]");
    }
}

#[test]
fn the_longest_and_deepest_document_is_searched_and_does_not_grow() {
    let (mut ours, count) = (Ours::default(), (32 << 20) - 128);
    let text = format!(
        "{}{}10{}",
        "[".repeat(128),
        "0,".repeat(count - 1),
        "]".repeat(128)
    );
    assert_eq!(text.len(), 64 << 20);
    assert_eq!(
        send(&mut ours, &[b"json.set", b"k", b"$", text.as_bytes()]),
        b"OK"
    );
    let path = format!("${}", "[-1]".repeat(127));
    assert_eq!(ours.ask(&format!("json.arrlen k {path}")), count.to_string());
    assert!(
        ours.ask(&format!("json.arrappend k {path} 1"))
            .contains("longer than 64 MiB")
    );
    assert_eq!(ours.ask(&format!("json.arrpop k {path}")), "10");
    assert!(
        ours.ask(&format!("json.set k {path}[0] []"))
            .contains("deeper than 128")
    );
    assert_eq!(
        ours.ask(&format!("json.arrappend k {path} 11")),
        count.to_string()
    );
    assert_eq!(ours.ask(&format!("json.get k {path}[{}]", count - 1)), "[11]");
}

/// Never regenerate the digest: replicas of release 0.1.4 store these rows.
#[test]
fn documents_are_stored_as_they_were_until_the_cluster_version_rises() {
    let mut digest = 0;
    for seed in 1..=5 {
        let mut documents = Documents::new(seed);
        documents.plain.cluster_version = Some(
            quorate_model_redis::commands::spec::Addition::Redis88Results.version() - 1 - seed as u16 % 2,
        );
        for _ in 0..200 {
            digest = mix(digest, hash_bytes(&documents.step().1));
            for (row, value) in documents.plain.rows() {
                digest = mix(mix(digest, hash_bytes(row)), hash_bytes(value));
            }
        }
    }
    assert_eq!(digest, 0x7c94_d12a_47dc_17e3, "{digest:#x}");
}
