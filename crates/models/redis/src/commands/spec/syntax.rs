//! Parses the syntax string of a command's declaration into a tree of arguments. `docs/internals/commands.md` describes the notation.

/// An argument, or a group of arguments.
#[derive(Default, Debug)]
pub struct Argument {
    /// In upper case if the argument is a bare keyword.
    pub name: &'static str,
    /// The type, by Redis's name.
    pub kind: &'static str,
    /// The keyword that precedes the argument, or that is the whole argument.
    pub token: &'static str,
    /// The version of Redis that has added it, or nothing.
    pub since: &'static str,
    /// It may be left out.
    pub is_optional: bool,
    /// It may be repeated.
    pub is_multiple: bool,
    /// The keyword is repeated before each occurrence.
    pub repeats_token: bool,
    /// The arguments of a sequence, or the alternatives of a choice.
    pub parts: Vec<Argument>,
    /// For a key: the index of the key specification that finds it.
    pub key_spec: u8,
}

/// Parses a [syntax string](super::Spec::syntax).
///
/// # Panics
///
/// If it is malformed. The test `every_command_is_documented` parses all of them.
#[must_use]
pub fn parse(syntax: &'static str) -> Vec<Argument> {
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
