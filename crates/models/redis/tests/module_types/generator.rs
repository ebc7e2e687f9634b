//! Random commands on a document of many chunks, whose paths mostly have a match.

use bytes::Bytes;
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

use crate::redis::peer::Ours;

/// Draws commands, and runs them at the cluster version of release 0.1.4, which searches the whole text.
pub(crate) struct Documents {
    pub(crate) rng: Rng,
    pub(crate) plain: Ours,
}

impl Documents {
    pub(crate) fn new(seed: u64) -> Self {
        let mut plain = Ours::default();
        plain.cluster_version = Some(quorate_model_redis::commands::spec::Addition::ModuleTypes.version());
        Self {
            rng: Rng::new(seed),
            plain,
        }
    }

    /// A command, and its reply in RESP2.
    pub(crate) fn step(&mut self) -> (Vec<Bytes>, Vec<u8>) {
        let words = Vec::from_iter(self.command().into_iter().map(Bytes::from));
        let reply = self.plain.run(&words, Resp::Two);
        (words, reply)
    }

    fn command(&mut self) -> Vec<String> {
        let bytes = self.ask(&["json.debug", "memory", "k"])[0]
            .parse::<u64>()
            .unwrap();
        if bytes == 0 || bytes < 20_000 && self.rng.one_in(8) {
            let bytes = self.rng.range(5000, 150_000);
            return vec!["json.set".into(), "k".into(), "$".into(), self.container(bytes)];
        }
        let (path, kind, children) = self.path();
        let shapes: &[&str] = match &kind[..] {
            _ if self.rng.one_in(3) => &[
                "get",
                "get P",
                "type",
                "set V",
                "set V nx",
                "merge V",
                "del",
                "clear",
                "resp",
                "arrlen",
                "strappend S",
            ],
            "array" => &[
                "arrappend V",
                "arrappend V V",
                "arrinsert I V",
                "arrpop I",
                "arrpop",
                "arrtrim 1 -1",
                "arrtrim 0 -2",
                "arrtrim 0 -1",
                "arrtrim I I",
                "arrlen",
                "arrindex 1",
            ],
            "object" => &["objlen", "objkeys", "merge V"],
            "string" => &["strlen", "strappend S", "set S", "del"],
            "boolean" => &["toggle", "del"],
            _ => &["numincrby 99", "set V", "del"],
        };
        let mut shape = self.rng.pick(shapes).split(' ');
        let mut words = vec![format!("json.{}", shape.next().unwrap()), "k".into(), path];
        for word in shape {
            let bytes = self.rng.range_log(1, 20_000);
            words.push(match word {
                "V" => self.value(bytes),
                "S" => self.string(bytes),
                "I" => self.index(children).to_string(),
                "P" => self.path().0,
                word => word.into(),
            });
        }
        words
    }

    fn ask(&mut self, words: &[&str]) -> Vec<String> {
        let words = Vec::from_iter(words.iter().map(|word| Bytes::from(word.to_string())));
        Reply::read(&mut &self.plain.run(&words, Resp::Two)[..]).texts()
    }

    /// A path, with the type of its match, and the length of that if it is an array.
    fn path(&mut self) -> (String, String, u64) {
        let mut path = "$".to_owned();
        loop {
            let kind = self.ask(&["json.type", "k", &path]).pop().unwrap_or_default();
            let length = self.ask(&["json.arrlen", "k", &path]).pop();
            let length = length.map_or(0, |length| length.parse().unwrap());
            let names = self.ask(&["json.objkeys", "k", &path]);
            let is_container = ["array", "object"].contains(&&kind[..]);
            if !is_container || self.rng.one_in(if path == "$" { 12 } else { 3 }) {
                match self.rng.below(20) {
                    0 | 1 => path += &format!("['{}']", self.name()),
                    2 if path != "$" => path += "[*]",
                    3..=7 if path != "$" => drop(path.remove(0)),
                    _ => {}
                }
                return (path, kind, length);
            }
            path += &match names[..] {
                [] => format!("[{}]", self.index(length)),
                _ => format!("['{}']", self.rng.pick(&names)),
            };
        }
    }

    /// From either end, and sometimes just beyond it.
    fn index(&mut self, length: u64) -> i64 {
        self.rng.below(2 * length + 2) as i64 - length as i64 - 1
    }

    /// Many names are prefixes of others, and some are longer than a chunk.
    fn name(&mut self) -> String {
        let most = if self.rng.one_in(200) { 10_000 } else { 60 };
        "n,{".repeat(self.rng.range_log(1, most) as usize / 3) + &self.rng.range_log(1, 3000).to_string()
    }

    fn value(&mut self, bytes: u64) -> String {
        match self.rng.below(8) {
            0 => self.string(bytes),
            _ if bytes > 12 => self.container(bytes),
            1 => self.string(bytes),
            _ => (*self.rng.pick(&["1", "-12.5", "true", "null", "[]", "{}"])).into(),
        }
    }

    /// Runs of one character make chunks alike, and let their borders fall into escapes.
    fn string(&mut self, bytes: u64) -> String {
        let mut text = String::from('"');
        while (text.len() as u64) < bytes {
            let part = self
                .rng
                .pick(&[r"\\", r"\\", r#"\""#, r"\n", "n", "]", "{", ",", "é"]);
            text += &part.repeat(self.rng.range_log(1, bytes).div_ceil(2) as usize);
        }
        text + "\""
    }

    fn container(&mut self, bytes: u64) -> String {
        let (is_object, mut children, mut left) = (self.rng.one_in(2), Vec::new(), bytes);
        let most = self.rng.range(1, bytes) >> self.rng.pick(&[0, 1, 8]);
        while left > 0 {
            let name = if is_object {
                format!("\"{}\":", self.name())
            } else {
                String::new()
            };
            let bytes = self.rng.range(1, most.clamp(1, left));
            let child = name + &self.value(bytes);
            left = left.saturating_sub(child.len() as u64 + 1);
            children.push(child);
        }
        let [open, close] = if is_object { ['{', '}'] } else { ['[', ']'] };
        format!("{open}{}{close}", children.join(","))
    }
}
