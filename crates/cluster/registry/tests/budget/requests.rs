//! Generates random requests from a command's syntax, for the tests of memory use. The arguments are chosen
//! to touch much of a *subject*, the large value that the command runs on.

use bytes::Bytes;
use quorate_model_redis::commands::Spec;
use quorate_model_redis::commands::spec::syntax::{self, Argument};
use quorate_random::Rng;

use crate::subjects::{Subject, large_key};

pub(crate) struct Requests<'a> {
    pub(crate) rng: Rng,
    pub(crate) subject: &'a Subject,
    /// Payloads for RESTORE.
    pub(crate) payloads: Vec<Bytes>,
}

/// One request that is being made.
struct MeasuredRequest {
    words: Vec<Bytes>,
    /// How often all repeatable arguments are repeated, so that a count agrees with each.
    times: usize,
    /// An optional argument is there with a chance of one in this many.
    option_odds: u64,
}

impl Requests<'_> {
    /// Many of them are invalid, and get their error quickly.
    pub(crate) fn next(&mut self, spec: &Spec) -> Vec<Bytes> {
        let mut request = MeasuredRequest {
            words: spec.name.split('|').map(Bytes::from).collect(),
            times: *self.rng.pick(&[1, 1, 2, 8]),
            option_odds: *self.rng.pick(&[1, 2, 4, 100]),
        };
        for argument in syntax::parse(spec.syntax) {
            self.add(&argument, &mut request);
        }
        request.words
    }

    fn add(&mut self, argument: &Argument, request: &mut MeasuredRequest) {
        if argument.is_optional && self.rng.below(request.option_odds) > 0 {
            return;
        }
        for nth in 0..if argument.is_multiple { request.times } else { 1 } {
            if !argument.token.is_empty() && (nth == 0 || argument.repeats_token) {
                request.words.push(argument.token.into());
            }
            match argument.kind {
                "pure-token" => {}
                "block" => argument.parts.iter().for_each(|part| self.add(part, request)),
                "oneof" => {
                    let nth = self.rng.below(argument.parts.len() as u64);
                    self.add(&argument.parts[nth as usize], request);
                }
                _ if argument.name.starts_with("serialized") => {
                    request.words.push(self.rng.pick(&self.payloads).clone())
                }
                _ => request
                    .words
                    .push(self.value(argument, nth, request.times).into()),
            }
        }
    }

    fn value(&mut self, argument: &Argument, nth: usize, times: usize) -> String {
        let choices = match (argument.kind, argument.name) {
            ("key", name) if name.contains("dest") || name.contains("new") || argument.key_spec > 0 => {
                "{k}to {k}to k $other"
            }
            ("key", _) if nth > 0 => "$other $other {k}few",
            ("key", _) => "k k k k k $other {k}few {k}to",
            ("pattern", _) => "* # nosort {k}*",
            (_, "numkeys" | "numfields" | "numids") => return times.to_string(),
            (_, "group" | "groupname") => "g g g new",
            (_, "consumer" | "consumername") => "c c new",
            (_, "path") => "$ $..* $.a $.a $.a[*] $.n $.s $.b",
            (_, "encoding") => "u8",
            (_, "cursor" | "min-idle-time" | "timeout") => "0",
            (_, "id" | "last-id" | "new_id" | "threshold") => "0 0 * > $half $all $more",
            (_, "member" | "member1" | "member2" | "element" | "field" | "pivot" | "item") => {
                "$first $middle $last new"
            }
            ("string", "value") => "1 \"x\" {} $middle $long",
            ("string", "start" | "min") => "- 0 -inf $half [$middle",
            ("string", "end" | "stop" | "max") => "+ - -1 +inf $half",
            ("double", "min" | "max") => "-inf +inf 0 $half",
            ("double", _) => "1 1 0.01 9000",
            (_, "start") => "0 0 1 $half",
            (_, "stop" | "end") => "-1 -1 0 $half",
            _ => "0 1 2 -1 $half $all -$all $more",
        };
        let (subject, choice) = (self.subject, *self.rng.pick(&Vec::from_iter(choices.split(' '))));
        let Some((before, name)) = choice
            .split_once('$')
            .filter(|(_, name)| name.starts_with(char::is_alphabetic))
        else {
            return choice.to_owned();
        };
        let all = subject.elements;
        let filled = match name {
            "other" => large_key(nth.max(1) % subject.keys),
            "first" => subject.element(1),
            "middle" => subject.element(all / 2),
            "last" => subject.element(all),
            "long" => format!("\"{}\"", "x".repeat(5000)),
            "half" => (all / 2).to_string(),
            "all" => all.to_string(),
            "more" => (400 * all).to_string(),
            _ => unreachable!("{choice}"),
        };
        format!("{before}{filled}")
    }
}
