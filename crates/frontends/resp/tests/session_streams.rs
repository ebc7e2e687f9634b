//! Whole streams of commands, each from a seed, compared with a model of a session.
//!
//! The client sends everything before it reads, as most clients do. The pipes between it and the session are short and
//! cut the stream anywhere. The stream contains transactions, commands that are too large, inline commands and errors.

use std::collections::BTreeMap;

use quorate_proto::Answer;
use quorate_resp::ClientSession;
use quorate_store::{ClientOutcome, ClientRequest};
use quorate_testing::resp::encode;

use crate::client_support::{FakeStore, Harness, Random, view};

const ARGUMENT_BYTES_MAX: usize = 3000;
const LINE_BYTES_MAX: usize = 64 << 10;

/// A session that runs one command after the other.
#[derive(Default)]
struct Model {
    values: BTreeMap<String, String>,
    /// The commands after MULTI.
    queued: Option<Vec<Vec<String>>>,
    /// Whether one of them was refused.
    is_aborted: bool,
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

impl Model {
    fn reply(&mut self, words: &[String]) -> String {
        if let Some(word) = words.iter().find(|word| word.len() > ARGUMENT_BYTES_MAX) {
            self.is_aborted = true;
            return format!(
                "-ERR an argument of {} bytes is longer than the {ARGUMENT_BYTES_MAX} that are allowed \
                 (frame_bytes_max); nothing was run\r\n",
                word.len()
            );
        }
        match (words[0].as_str(), self.queued.take()) {
            ("MULTI", None) => (self.queued, self.is_aborted) = (Some(Vec::new()), false),
            ("MULTI", queued) => {
                self.queued = queued;
                return "-ERR MULTI calls can not be nested\r\n".into();
            }
            ("EXEC", Some(_)) if self.is_aborted => {
                return "-EXECABORT Transaction discarded because of previous errors.\r\n".into();
            }
            ("EXEC", Some(queued)) => {
                let replies = String::from_iter(queued.iter().map(|words| self.run(words)));
                return format!("*{}\r\n{replies}", queued.len());
            }
            ("EXEC" | "DISCARD", None) => return format!("-ERR {} without MULTI\r\n", words[0]),
            ("DISCARD", Some(_)) => {}
            ("RESET", _) => return "+RESET\r\n".into(),
            ("NOPE", queued) => {
                (self.queued, self.is_aborted) = (queued, true);
                return self.run(words);
            }
            (_, Some(mut queued)) => {
                queued.push(words.to_vec());
                self.queued = Some(queued);
                return "+QUEUED\r\n".into();
            }
            (_, None) => return self.run(words),
        }
        "+OK\r\n".into()
    }

    fn run(&mut self, words: &[String]) -> String {
        let value = |key: &String| self.values.get(key).cloned();
        match words[0].as_str() {
            "SET" => {
                self.values.insert(words[1].clone(), words[2].clone());
                "+OK\r\n".into()
            }
            "GET" => value(&words[1]).map_or("$-1\r\n".into(), |value| bulk(&value)),
            "MSET" => {
                for pair in words[1..].chunks(2) {
                    self.values.insert(pair[0].clone(), pair[1].clone());
                }
                "+OK\r\n".into()
            }
            "APPEND" => {
                let value = self.values.entry(words[1].clone()).or_default();
                value.push_str(&words[2]);
                format!(":{}\r\n", value.len())
            }
            "DEL" => {
                let gone = words[1..].iter().filter(|key| self.values.remove(*key).is_some());
                format!(":{}\r\n", gone.count())
            }
            "MGET" => {
                let values = words[1..]
                    .iter()
                    .map(|key| value(key).map_or("$-1\r\n".into(), |value| bulk(&value)));
                format!("*{}\r\n{}", words.len() - 1, values.collect::<String>())
            }
            "DBSIZE" => format!(":{}\r\n", self.values.len()),
            "ECHO" => bulk(&words[1]),
            "PING" => "+PONG\r\n".into(),
            other => format!("-ERR unknown command '{other}'\r\n"),
        }
    }
}

fn random_command(random: &mut Random) -> Vec<String> {
    let key = |random: &mut Random| format!("k{}", random.below(4));
    let (a, b) = (key(random), key(random));
    let long = match random.below(30) {
        0 => ARGUMENT_BYTES_MAX + 1 + random.below(20_000),
        1..=5 => random.below(ARGUMENT_BYTES_MAX),
        _ => 1 + random.below(9),
    };
    let value = "v\n".repeat(long / 2 + 1)[..long].to_owned();
    let words: Vec<String> = match random.below(16) {
        0..=3 => vec!["GET".into(), a],
        4..=5 => vec!["SET".into(), a, value],
        6 => vec!["MSET".into(), a, value, b, "y".into()],
        7 => vec!["APPEND".into(), a, "x".into()],
        8 => vec!["DEL".into(), a, b],
        9 => vec!["MGET".into(), a, b],
        10 => vec!["ECHO".into(), value],
        11 => vec!["PING".into()],
        12 => vec!["MULTI".into()],
        13 => vec![["EXEC", "EXEC", "DISCARD", "RESET"][random.below(4)].into()],
        14 => vec!["DBSIZE".into()],
        _ => vec!["NOPE".into()],
    };
    words
}

/// The client's bytes, and the replies that it must get.
fn stream(random: &mut Random) -> (Vec<u8>, String) {
    let (mut model, mut bytes, mut replies) = (Model::default(), Vec::new(), String::new());
    for _ in 0..random.below(150) {
        if random.below(400) == 0 {
            bytes.resize(bytes.len() + LINE_BYTES_MAX + 1 + random.below(10), b'x');
            bytes.push(b'\n');
            replies += "-ERR Protocol error: too big inline request\r\n";
            model.is_aborted = true;
            continue;
        }
        let words = random_command(random);
        // The model knows no limit for a transaction, and only a real coordinator can count all keys in one.
        if let Some(queued) = &model.queued {
            let bytes: usize = queued
                .iter()
                .flatten()
                .chain(&words)
                .map(|word| word.len() + 32)
                .sum();
            if words[0] == "DBSIZE" || words.len() > 1 && bytes > ARGUMENT_BYTES_MAX / 2 {
                continue;
            }
        }
        replies += &model.reply(&words);
        if random.below(4) == 0 && !words.iter().any(|word| word.is_empty() || word.contains('\n')) {
            bytes.extend_from_slice((words.join(" ") + "\r\n").as_bytes());
        } else {
            let words: Vec<&[u8]> = words.iter().map(String::as_bytes).collect();
            bytes.extend_from_slice(&encode(&words));
        }
    }
    (bytes, replies)
}

/// Runs a client until it has all its replies.
pub(crate) fn run(seed: u64) {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let (bytes, want) = stream(&mut random);
    let mut view = view(&[0, 5000, 10_000]);
    view.config.wire.frame_bytes_max = ARGUMENT_BYTES_MAX;
    view.config.pipeline_depth_max = 1 + random.below(40);
    view.config.output_bytes_max = random.below(3000);
    let mut store = FakeStore::new(view.routes.clone());
    let mut node = Harness::new(view, 7);
    let pipe_bytes = 1 + random.below(4000);
    // Bytes that were sent and not read yet, in both directions.
    let (mut to_node, mut to_client) = (Vec::new(), Vec::new());
    let (mut unsent, mut got) = (&bytes[..], Vec::new());
    let mut answered: Vec<(ClientRequest, Answer)> = Vec::new();
    let (mut last, mut idle_rounds) = ([0; 6], 0);
    while got.len() < want.len() || !unsent.is_empty() {
        // The client.
        let piece = unsent.len().min(pipe_bytes - to_node.len());
        to_node.extend_from_slice(&unsent[..piece]);
        unsent = &unsent[piece..];
        if unsent.is_empty() {
            got.append(&mut to_client);
        }
        // The node: what it sends, what it reads, what its store answers.
        let output = node.session.output();
        while !output.is_empty() && to_client.len() < pipe_bytes {
            let piece = output.front().len().min(pipe_bytes - to_client.len());
            to_client.extend_from_slice(&output.front()[..piece]);
            output.advance(piece);
        }
        let held_max = if output.is_empty() { 0 } else { usize::MAX };
        if node.session.has_work() || node.session.can_release_ahead() {
            node.with(ClientSession::process);
            node.go_on();
        }
        if !to_node.is_empty() && node.session.wants_input(held_max) {
            let piece = 1 + random.below(to_node.len());
            node.send(&to_node[..piece]);
            to_node.drain(..piece);
        }
        for request in node.take() {
            let answer = store.answer(&request, node.wall_ms);
            answered.push((request, answer));
        }
        if !answered.is_empty() && random.below(3) > 0 {
            let (request, answer) = answered.swap_remove(random.below(answered.len()));
            node.complete(&request, ClientOutcome::Done(answer));
        }
        assert_eq!(String::from_utf8_lossy(&got), want[..got.len().min(want.len())]);
        let now = [
            unsent.len(),
            to_node.len(),
            to_client.len(),
            got.len(),
            node.session.held(),
            answered.len(),
        ];
        idle_rounds = if now == last { idle_rounds + 1 } else { 0 };
        last = now;
        assert!(
            idle_rounds < 100,
            "client and node wait for each other: {} bytes are not sent, {} not read",
            unsent.len() + to_node.len(),
            node.session.output().len()
        );
    }
    let got = String::from_utf8(got).unwrap();
    let same = got.bytes().zip(want.bytes()).take_while(|(a, b)| a == b).count();
    let shown = |text: &str| text[same.min(text.len())..].chars().take(80).collect::<String>();
    assert!(
        got == want,
        "a reply is not that of its command: {:?} instead of {:?}",
        shown(&got),
        shown(&want)
    );
    node.with(ClientSession::process);
    assert!(node.session.idle(), "something is left when all is answered");
}

#[test]
fn every_stream_is_answered_as_if_its_commands_came_one_by_one() {
    for seed in 1..=1500 {
        let result = std::panic::catch_unwind(|| run(seed));
        assert!(result.is_ok(), "seed {seed}");
    }
}
