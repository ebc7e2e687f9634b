//! A static analysis that proves, from the text of a Lua script, that it uses only its declared keys.
//!
//! Any other script may turn out to use any slot, so all later commands of its pipeline must wait for it (Q5). The
//! proof is deliberately narrow. It accepts a script if each `redis.call` and `redis.pcall` has a literal command name
//! and, wherever that command takes a key, `KEYS[…]` or a variable that never holds anything else. Anything it does not
//! understand makes the proof fail, which only costs the wait.
//!
//! Codes such as Q5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::commands::table;
use crate::wire::Args;

/// Longer scripts are not examined, because the analysis runs on the event loop.
const SOURCE_BYTES_MAX: usize = 8 << 10;

/// A last argument that may expand, such as `unpack(ARGV)`, counts as this many. That reaches the first key of every
/// command.
const EXPANDED_ARGUMENTS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Token<'a> {
    /// An identifier, a keyword or a part of a number.
    Word(&'a str),
    /// A string literal as it is written, without its quotes.
    Text(&'a str),
    Symbol(&'a str),
}

use Token::{Symbol, Text, Word};

const KEYS: Token<'_> = Word("KEYS");

/// Whether a script provably uses no key that is not among its `KEYS`.
pub(super) fn uses_only_declared_keys(source: &[u8]) -> bool {
    let source = std::str::from_utf8(source).ok();
    let source = source.filter(|source| source.len() <= SOURCE_BYTES_MAX);
    source.and_then(tokens).is_some_and(|tokens| {
        let variables = Variables::of(&tokens);
        !variables.others.contains("KEYS")
            && !variables.others.contains("ipairs")
            && (0..tokens.len()).all(|at| is_harmless(&tokens, at, &variables))
    })
}

/// Whether the token at `at` cannot lead to the use of an undeclared key.
fn is_harmless(tokens: &[Token<'_>], at: usize, variables: &Variables<'_>) -> bool {
    let before = &tokens[..at];
    match tokens[at..] {
        [Word("redis"), Symbol("."), Word("call" | "pcall"), ref rest @ ..] => {
            arguments(rest).is_some_and(|arguments| names_declared_keys(&arguments, variables))
        }
        [Word("redis"), Symbol("."), Word(_), ..] | [KEYS, Symbol("["), ..] => true,
        [KEYS, Symbol(")"), Word("do"), ..] => before.ends_with(&[Word("in"), Word("ipairs"), Symbol("(")]),
        [KEYS, ..] => before.ends_with(&[Symbol("#")]),
        // These give access to `redis` and `KEYS` under other names, or hold a string without being assigned.
        [Word("redis" | "_G" | "_VERSION" | "load" | "loadstring"), ..] => false,
        _ => true,
    }
}

/// Splits the arguments of a call. `tokens` begins with its opening parenthesis.
fn arguments<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<Vec<&'t [Token<'a>]>> {
    let inside = tokens[..bracketed(tokens)?].strip_prefix(&[Symbol("(")])?;
    let inside = inside.strip_suffix(&[Symbol(")")])?;
    let mut depth = 0;
    let divides = |token: &Token<'_>| {
        depth += nesting(*token);
        depth == 0 && *token == Symbol(",")
    };
    // The body of a function may contain commas that do not separate arguments.
    (!inside.contains(&Word("function"))).then(|| inside.split(divides).collect())
}

fn names_declared_keys(arguments: &[&[Token<'_>]], variables: &Variables<'_>) -> bool {
    let literal = |argument: &&[Token<'_>]| match argument {
        [Text(text)] => Bytes::copy_from_slice(text.as_bytes()),
        _ => Bytes::new(),
    };
    let mut words = Vec::from_iter(arguments.iter().map(literal));
    if let Some([.., Symbol(")" | "}" | "...")] | [_, .., Text(_)]) = arguments.last() {
        words.extend(std::iter::repeat_n(Bytes::new(), EXPANDED_ARGUMENTS));
    }
    let args = Args::of(&words);
    let Ok(spec) = table::look_up(&args) else {
        return false;
    };
    let is_declared = |at: usize| match arguments.get(at) {
        Some([Word(name)]) => variables.keys.contains(name) && !variables.others.contains(name),
        argument => argument.is_some_and(|tokens| element_of_keys(tokens) == Some(tokens.len())),
    };
    !spec.has_flag("movablekeys")
        && spec.in_shard.is_some_and(|spec| spec.reach.is_none())
        && spec
            .key_places(&args)
            .is_some_and(|places| places.into_iter().all(is_declared))
}

/// The variables that a script declares or assigns. Scopes are ignored, so a name may be in both sets.
#[derive(Default)]
struct Variables<'a> {
    /// Declared with an element of `KEYS`.
    keys: BTreeSet<&'a str>,
    /// Declared with anything else, or assigned to, also by way of a field.
    others: BTreeSet<&'a str>,
}

impl<'a> Variables<'a> {
    fn of(tokens: &[Token<'a>]) -> Self {
        let (mut variables, mut at) = (Self::default(), 0);
        while at < tokens.len() {
            at += 1;
            match tokens[at - 1..] {
                [Word("function"), ref rest @ ..] => {
                    let head = rest.iter().take_while(|token| **token != Symbol(")"));
                    variables.others.extend(head.filter_map(word));
                }
                [Word("local"), Word("function"), ..] => {}
                [Word("for"), Word(counter), Symbol("="), ..] => _ = variables.others.insert(counter),
                [Word("local" | "for"), ref rest @ ..] => at += variables.declare(rest),
                [Symbol("="), ..] => variables.assign(&tokens[..at - 1]),
                _ => {}
            }
        }
        variables
    }

    /// Records a declaration; `tokens` is what follows `local` or `for`. Returns the length of the list of names,
    /// including its `=`.
    fn declare(&mut self, tokens: &[Token<'a>]) -> usize {
        let commas = tokens.iter().skip(1).step_by(2);
        let length = 1 + 2 * commas.take_while(|token| **token == Symbol(",")).count();
        let (names, rest) = tokens.split_at(length.min(tokens.len()));
        let mut values = rest.strip_prefix(&[Symbol("=")]).unwrap_or_default();
        let is_loop_over_keys = rest.starts_with(&[
            Word("in"),
            Word("ipairs"),
            Symbol("("),
            KEYS,
            Symbol(")"),
            Word("do"),
        ]);
        for (nth, name) in names.iter().filter_map(word).enumerate() {
            let is_key;
            (is_key, values) = match element_of_keys(values).map(|length| &values[length..]) {
                Some([Symbol(","), next @ ..]) => (true, next),
                Some([Word("and" | "or"), ..]) => (false, &[][..]),
                Some([] | [Word(_) | Symbol(";"), ..]) => (true, &[][..]),
                _ => (is_loop_over_keys && nth == 1, &[][..]),
            };
            if is_key {
                self.keys.insert(name);
            } else {
                self.others.insert(name);
            }
        }
        names.len() + usize::from(rest.first() == Some(&Symbol("=")))
    }

    /// Records an assignment; `tokens` is what precedes the `=`. Goes backwards through the list of targets.
    fn assign(&mut self, tokens: &[Token<'a>]) {
        let (mut depth, mut is_name_expected) = (0, true);
        for token in tokens.iter().rev() {
            match token {
                _ if depth < 0 => {}
                Word(name) if is_name_expected => {
                    self.others.insert(name);
                    is_name_expected = false;
                }
                Symbol("," | "." | ":") => is_name_expected = true,
                // An index, or the arguments of a call whose result is indexed.
                Symbol("]" | ")" | "}") | Text(_) if is_name_expected => {}
                _ => return,
            }
            depth += nesting(*token);
        }
    }
}

fn word<'a>(token: &Token<'a>) -> Option<&'a str> {
    if let Word(word) = token { Some(word) } else { None }
}

/// The number of tokens of the `KEYS[…]` with which `tokens` begins, if it does.
fn element_of_keys(tokens: &[Token<'_>]) -> Option<usize> {
    match tokens {
        [KEYS, Symbol("["), ..] => Some(1 + bracketed(&tokens[1..])?),
        _ => None,
    }
}

/// The number of tokens from an opening bracket to the one that closes it.
fn bracketed(tokens: &[Token<'_>]) -> Option<usize> {
    let mut depth = 0;
    let closes = |token: &Token<'_>| {
        depth += nesting(*token);
        depth == 0
    };
    Some(tokens.iter().position(closes)? + 1)
}

fn nesting(token: Token<'_>) -> i32 {
    match token {
        Symbol("(" | "[" | "{") => 1,
        Symbol(")" | "]" | "}") => -1,
        _ => 0,
    }
}

/// Splits Lua source into tokens, without comments. `None` if a string or a comment is unterminated.
fn tokens(mut source: &str) -> Option<Vec<Token<'_>>> {
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let mut tokens = Vec::new();
    while let Some(first) = source.chars().next() {
        let comment = source.strip_prefix("--");
        let length = if let Some((level, inside)) = long_bracket(comment.unwrap_or(source)) {
            let (text, after) = inside.split_once(&format!("]{level}]"))?;
            tokens.extend(comment.is_none().then_some(Text(text)));
            source.len() - after.len()
        } else if comment.is_some() {
            source.find(['\n', '\r']).unwrap_or(source.len())
        } else if first == '"' || first == '\'' {
            let mut is_escaped = false;
            let end = 1 + source[1..].find(|letter| {
                let ends = letter == first && !is_escaped;
                is_escaped = letter == '\\' && !is_escaped;
                ends
            })?;
            tokens.push(Text(&source[1..end]));
            end + 1
        } else if is_in_word(first) {
            let length = source.find(|letter| !is_in_word(letter)).unwrap_or(source.len());
            tokens.push(Word(&source[..length]));
            length
        } else {
            let long = ["...", "..", "==", "~=", "<=", ">="];
            let long = long.iter().find(|symbol| source.starts_with(**symbol));
            let length = long.map_or(first.len_utf8(), |symbol| symbol.len());
            tokens.extend((!first.is_whitespace()).then_some(Symbol(&source[..length])));
            length
        };
        source = &source[length..];
    }
    Some(tokens)
}

/// If the text begins with `[[`, `[=[` and so on: the equals signs, and what follows the bracket.
fn long_bracket(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('[')?;
    let (level, rest) = text.split_at(text.len() - text.trim_start_matches('=').len());
    Some((level, rest.strip_prefix('[')?))
}
