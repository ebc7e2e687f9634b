//! `cjson.decode` for Lua scripts: parses JSON text, and pushes its value on the Lua stack. The error messages are
//! those of lua-cjson, which Redis uses. The *budget* limits the script's time and memory.

use super::{ARRAY_MARK, Setting, Settings, expect_one_argument};
use crate::budget::Buffer;
use crate::raise::{Done, Raise, Returned};
use crate::text::leading_number;
use crate::vm::Stack;

pub(super) fn decode(stack: &mut Stack<'_>) -> Returned {
    expect_one_argument(stack)?;
    let text = stack.text_argument(1)?;
    // Text in those encodings has a zero among its first two bytes.
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Raise::placed("JSON parser does not support UTF-16 or UTF-32"));
    }
    stack.budget().spend_bytes(text.len())?;
    let mut decoder = Decoder {
        settings: Settings::of(stack)?,
        text,
        at: 0,
        start: 0,
        string: Buffer::new(stack.budget()),
    };
    let token = decoder.token()?;
    decoder.value(stack, token, 0)?;
    match decoder.token()? {
        Token::End => Ok(1),
        token => Err(decoder.unexpected("the end", token)),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    /// One of `{}[]:,`.
    Mark(u8),
    /// A string, whose bytes are in `Decoder::string`.
    String,
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Wrong(&'static str),
}

struct Decoder<'a> {
    settings: Settings,
    text: &'a [u8],
    at: usize,
    /// The offset of the last token, or of the error in it.
    start: usize,
    string: Buffer<'a>,
}

impl Decoder<'_> {
    fn unexpected(&self, expected: &str, token: Token) -> Raise {
        let found = match token {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::String => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::End => "T_END",
            Token::Wrong(reason) => reason,
        };
        Raise::Placed(format!(
            "Expected {expected} but found {found} at character {}",
            self.start + 1
        ))
    }

    fn value(&mut self, stack: &mut Stack<'_>, token: Token, depth: usize) -> Done {
        match token {
            Token::String => stack.push_text(&self.string),
            Token::Number(number) => stack.push_number(number),
            Token::Boolean(value) => stack.push_bool(value),
            Token::Null => stack.push_null(),
            Token::Mark(b'{' | b'[') if depth >= self.settings.depth(Setting::DecodeDepth) => {
                let (depth, at) = (depth + 1, self.at);
                Err(Raise::Placed(format!(
                    "Found too many nested data structures ({depth}) at character {at}"
                )))
            }
            Token::Mark(b'{') => self.object(stack, depth + 1),
            Token::Mark(b'[') => self.array(stack, depth + 1),
            _ => Err(self.unexpected("value", token)),
        }
    }

    /// The token that begins a collection's first member, if it has one.
    fn first(&mut self, close: u8) -> Done<Option<Token>> {
        Ok(Some(self.token()?).filter(|token| *token != Token::Mark(close)))
    }

    /// Consumes a comma and returns the token that begins the next member; `None` at the end of the collection.
    fn further(&mut self, close: u8, expected: &str) -> Done<Option<Token>> {
        match self.first(close)? {
            None => Ok(None),
            Some(Token::Mark(b',')) => self.token().map(Some),
            Some(token) => Err(self.unexpected(expected, token)),
        }
    }

    fn array(&mut self, stack: &mut Stack<'_>, depth: usize) -> Done {
        let table = stack.push_table()?;
        if self.settings.get(Setting::MarkArrays) == 1 {
            let metatable = stack.push_table()?;
            stack.set_field(metatable, ARRAY_MARK, |stack| stack.push_bool(true))?;
            stack.set_metatable(table);
        }
        let (mut next, mut index) = (self.first(b']')?, 1);
        while let Some(token) = next {
            self.value(stack, token, depth)?;
            stack.set_at(table, index)?;
            (next, index) = (self.further(b']', "comma or array end")?, index + 1);
        }
        Ok(())
    }

    fn object(&mut self, stack: &mut Stack<'_>, depth: usize) -> Done {
        let table = stack.push_table()?;
        let mut next = self.first(b'}')?;
        while let Some(key) = next {
            if key != Token::String {
                return Err(self.unexpected("object key string", key));
            }
            stack.push_text(&self.string)?;
            let token = match self.token()? {
                Token::Mark(b':') => self.token()?,
                token => return Err(self.unexpected("colon", token)),
            };
            self.value(stack, token, depth)?;
            stack.set(table)?;
            next = self.further(b'}', "comma or object end")?;
        }
        Ok(())
    }

    fn token(&mut self) -> Done<Token> {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] | [0, ..] => (Token::End, 0),
            [b'"', ..] => return self.string(),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(*mark), 1),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            _ => self.number(rest),
        };
        self.at += length;
        Ok(token)
    }

    fn number(&self, text: &[u8]) -> (Token, usize) {
        let is_lenient = self.settings.get(Setting::DecodeInvalid) == 1;
        // Whether C's `strtod` would take this as a number although JSON does not.
        let is_foreign = match text.strip_prefix(b"-").unwrap_or(text) {
            _ if text[0] == b'+' => true,
            [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
            [a, b, c, ..] => [b"inf", b"nan"]
                .iter()
                .any(|word| word.eq_ignore_ascii_case(&[*a, *b, *c])),
            _ => false,
        };
        if !(matches!(text[0], b'-' | b'0'..=b'9') || is_foreign && is_lenient) {
            return (Token::Wrong("invalid token"), 0);
        }
        match leading_number(text) {
            Some((number, length)) if is_lenient || !is_foreign => (Token::Number(number), length),
            _ => (Token::Wrong("invalid number"), 0),
        }
    }

    fn string(&mut self) -> Done<Token> {
        self.string.clear();
        self.at += 1;
        let reason = loop {
            let rest = &self.text[self.at..];
            let plain = rest
                .iter()
                .position(|byte| matches!(byte, b'"' | b'\\' | 0))
                .unwrap_or(rest.len());
            self.string.put(&rest[..plain])?;
            self.at += plain;
            let (character, length) = match &rest[plain..] {
                [b'"', ..] => {
                    self.at += 1;
                    return Ok(Token::String);
                }
                [] | [0, ..] => break "unexpected end of string",
                [_, byte @ (b'"' | b'\\' | b'/'), ..] => (char::from(*byte), 2),
                [_, b'b', ..] => ('\x08', 2),
                [_, b't', ..] => ('\t', 2),
                [_, b'n', ..] => ('\n', 2),
                [_, b'f', ..] => ('\x0c', 2),
                [_, b'r', ..] => ('\r', 2),
                escape @ [_, b'u', ..] => match code_point(escape) {
                    Some(character) => (character, 6 * character.len_utf16()),
                    None => break "invalid unicode escape code",
                },
                _ => break "invalid escape code",
            };
            self.string.put(character.encode_utf8(&mut [0; 4]).as_bytes())?;
            self.at += length;
        };
        self.start = self.at;
        Ok(Token::Wrong(reason))
    }
}

/// The character of a `\uXXXX`, or of two that are a surrogate pair.
fn code_point(text: &[u8]) -> Option<char> {
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let mut digits = escape.strip_prefix(b"\\u")?.iter();
        digits.try_fold(0, |unit, &digit| {
            Some(unit << 4 | char::from(digit).to_digit(16)? as u16)
        })
    });
    char::decode_utf16(units).next()?.ok()
}
