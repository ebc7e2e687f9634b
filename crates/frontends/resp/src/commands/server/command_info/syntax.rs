//! Parses the syntax string of a command's declaration into the argument tree of COMMAND DOCS, from which redis-cli
//! makes its help and hints. `docs/internals/commands.md` describes the notation.

use super::manual::ArgumentHelp;
use crate::wire::Writer;

/// An argument, or a group of arguments.
#[derive(Default)]
pub(super) struct Argument {
    /// In upper case if the argument is a bare keyword.
    name: &'static str,
    /// The type, by Redis's name.
    kind: &'static str,
    /// The keyword that precedes the argument, or that is the whole argument.
    token: &'static str,
    since: &'static str,
    is_optional: bool,
    is_multiple: bool,
    /// The keyword is repeated before each occurrence.
    repeats_token: bool,
    parts: Vec<Argument>,
    /// For a key: the index of the key specification that finds it.
    key_spec: u8,
}

impl Argument {
    pub(super) fn help(&self) -> ArgumentHelp {
        ArgumentHelp {
            text: self.text(),
            forms: self.forms(),
            is_optional: self.is_optional,
            is_multiple: self.is_multiple,
        }
    }

    fn text(&self) -> String {
        let parts: Vec<String> = self.parts.iter().map(Self::text).collect();
        let value = match self.kind {
            "pure-token" => String::new(),
            "oneof" => parts.join("|"),
            "block" => parts.join(" "),
            _ => self.name.to_owned(),
        };
        let once = format!("{} {value}", self.token).trim().to_owned();
        let text = match (self.is_multiple, self.repeats_token) {
            (false, _) => once,
            (true, false) => format!("{once} [{value} ...]"),
            (true, true) => format!("{once} [{once} ...]"),
        };
        if self.is_optional {
            format!("[{text}]")
        } else {
            text
        }
    }

    fn forms(&self) -> Vec<Vec<&'static str>> {
        let mut forms = match self.kind {
            "pure-token" => vec![vec![]],
            "oneof" => self.parts.iter().flat_map(Self::forms).collect(),
            "block" => {
                // The first part is included even if it is optional, so that no form is empty.
                let parts = self
                    .parts
                    .iter()
                    .enumerate()
                    .filter(|(at, part)| *at == 0 || !part.is_optional);
                vec![parts.flat_map(|(_, part)| part.forms().swap_remove(0)).collect()]
            }
            _ => vec![vec![self.name]],
        };
        if !self.token.is_empty() {
            forms.iter_mut().for_each(|form| form.insert(0, self.token));
        }
        forms
    }

    fn write(&self, writer: &mut Writer<'_>) {
        let is_key = self.kind == "key" || self.key_spec > 0;
        let texts = [("token", self.token), ("since", self.since)];
        let texts = texts.iter().filter(|(_, text)| !text.is_empty());
        let flags = [
            (self.is_optional, "optional"),
            (self.is_multiple, "multiple"),
            (self.repeats_token, "multiple_token"),
        ];
        let flags = flags.iter().filter(|(is_set, _)| *is_set);
        let has_flags = self.is_optional || self.is_multiple;
        let fields = 2 + usize::from(is_key) + texts.clone().count() + usize::from(has_flags);
        writer.map(fields + usize::from(!self.parts.is_empty()));
        writer.bulk(b"name");
        writer.bulk(self.name.to_ascii_lowercase().as_bytes());
        writer.bulk(b"type");
        writer.bulk(self.kind.as_bytes());
        if is_key {
            writer.bulk(b"key_spec_index");
            writer.int(i64::from(self.key_spec));
        }
        for (field, text) in texts {
            writer.bulk(field.as_bytes());
            writer.bulk(text.as_bytes());
        }
        if has_flags {
            writer.bulk(b"flags");
            writer.set(flags.clone().count());
            flags.for_each(|(_, flag)| writer.simple(flag));
        }
        if !self.parts.is_empty() {
            writer.bulk(b"arguments");
            write_arguments(&self.parts, writer);
        }
    }
}

pub(super) fn write_arguments(arguments: &[Argument], writer: &mut Writer<'_>) {
    writer.array(arguments.len());
    arguments.iter().for_each(|argument| argument.write(writer));
}

/// Parses a syntax string. Panics if it is malformed; the test `every_command_is_documented` parses all of them.
pub(super) fn parse(syntax: &'static str) -> Vec<Argument> {
    let (mut rest, mut arguments) = (Rest(syntax), Vec::new());
    while !rest.0.is_empty() {
        arguments.push(rest.argument());
    }
    arguments
}

/// The unparsed rest of a syntax string. It never begins with a space.
struct Rest(&'static str);

impl Rest {
    fn take(&mut self, sign: &str) -> bool {
        let rest = self.0.strip_prefix(sign);
        self.0 = rest.map_or(self.0, str::trim_start);
        rest.is_some()
    }

    fn word(&mut self) -> &'static str {
        let word = self.0.split([' ', '[', ']', '(', ')', '|', ':', '#', '@']).next();
        let word = word.unwrap_or_default().trim_end_matches('.');
        assert!(!word.is_empty(), "a word is missing before {:?}", self.0);
        self.take(word);
        word
    }

    fn argument(&mut self) -> Argument {
        if self.take("[") {
            let mut argument = self.argument();
            assert!(self.take("]"), "] is missing before {:?}", self.0);
            argument.is_optional = true;
            argument.repeats_token = self.take("...");
            argument.is_multiple |= argument.repeats_token;
            return argument;
        }
        let word = self.word();
        let mut argument = if word.starts_with(char::is_lowercase) {
            self.value(word)
        } else if self.0.starts_with(char::is_lowercase) {
            let name = self.word();
            Argument {
                token: word,
                ..self.value(name)
            }
        } else {
            Argument {
                name: word,
                kind: "pure-token",
                token: word,
                ..Argument::default()
            }
        };
        if self.take("#") {
            argument.key_spec = self.word().parse().expect("a number behind #");
        }
        if self.take("@") {
            argument.since = self.word();
        }
        argument.is_multiple = self.take("...");
        argument
    }

    /// Reads what follows a name: its parts or its type.
    fn value(&mut self, name: &'static str) -> Argument {
        let mut argument = Argument {
            name,
            kind: "string",
            ..Argument::default()
        };
        if self.take("(") {
            argument.kind = "block";
            while !self.take(")") {
                argument.parts.push(self.argument());
                if self.take("|") {
                    argument.kind = "oneof";
                }
            }
        } else if self.take(":") {
            argument.kind = match self.word() {
                "int" => "integer",
                "float" => "double",
                "time" => "unix-time",
                kind @ ("key" | "pattern" | "string") => kind,
                word => {
                    assert!(!word.starts_with(char::is_lowercase), "{word} is no type");
                    argument.token = word;
                    "pure-token"
                }
            };
        } else if matches!(name, "key" | "pattern") {
            argument.kind = name;
        }
        argument
    }
}
