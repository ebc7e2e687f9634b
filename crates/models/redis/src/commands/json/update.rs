//! The JSON commands that change booleans, numbers, strings and arrays in place. Each replaces ranges of the
//! document's text (`Edits`) at the matches (`Span`s) of its path. A *legacy* path is one without `$`, and gets only
//! the last result. An `Allowance` limits the command's work.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::{ReplyWriter, Token};

use super::{NO_KEY, check_at_most, from_end, open, path_at, put_number, save, wrong_type};
use crate::commands::limits::ReplyLimit;
use crate::commands::{Args, Done, Failure, Function, Stop, commands};
use crate::json::{Allowance, Canonical, Edits, Node, Number, Path, Reader, Span, Type};
use crate::keys::Keys;

commands! {
    for Function {
        group: "json", acl: "json", flags: "write denyoom", keys: &[key(1, "RW access update")], order: Plain,
        added: ModuleTypes, corrections: &[Redis88Results],
        since: "8.0.0", complexity: "O(N), N being the size of the document"
    }

    /// Negate the booleans at a path
    "json.toggle" "key path" => toggle { arity: 3, }

    /// Add to the numbers at a path
    "json.numincrby" "key path value:float" => add { arity: 4, }

    /// Multiply the numbers at a path
    "json.nummultby" "key path value:float" => multiply { arity: 4, }

    /// Raise the numbers at a path to a power
    "json.numpowby" "key path value:float" => raise { arity: 4, }

    /// Append to the strings at a path
    "json.strappend" "key [path] value" => append_to_strings { arity: -3, keys: &[key(1, "RW insert")], }

    /// Append values to the arrays at a path
    "json.arrappend" "key path value..." => append { arity: -4, keys: &[key(1, "RW insert")], }

    /// Insert values before an index of the arrays at a path
    "json.arrinsert" "key path index:int value..." => insert { arity: -5, keys: &[key(1, "RW insert")], }

    /// Remove and get an element of the arrays at a path
    "json.arrpop" "key [place(path [index:int])]" => pop {
        arity: -2, flags: "write", keys: &[key(1, "RW access delete")], frees: Always, returns_data: Always,
    }

    /// Keep only a range of the arrays at a path
    "json.arrtrim" "key path start:int stop:int" => trim {
        arity: 5, flags: "write", keys: &[key(1, "RW delete")], frees: Always,
    }
}

/// A change of those matches of a path that have one type.
struct Update<'a> {
    key: &'a [u8],
    path: Path<'a>,
    only: Type,
    event: &'static str,
    allowance: Allowance,
}

impl<'a> Update<'a> {
    fn new(keys: &Keys<'_, '_>, args: &Args<'a>, only: Type, event: &'static str) -> Result<Self, Failure> {
        Ok(Self {
            key: args.get(1)?,
            path: path_at(keys, args, 2)?,
            only,
            event,
            allowance: Allowance::default(),
        })
    }

    fn parse(&mut self, keys: &Keys<'_, '_>, value: &[u8]) -> Result<Canonical, Stop> {
        Canonical::parse(value, &mut self.allowance.on(keys.txn))
    }

    /// Returns the result of `change` for each match, or `None` for one of another type.
    fn apply<T>(
        &mut self,
        keys: &mut Keys<'_, '_>,
        mut change: impl FnMut(Span, &mut Reader<'_, '_, '_>, &mut Edits) -> Result<T, Stop>,
    ) -> Result<Vec<Option<T>>, Stop> {
        let document = open(keys, self.key, &self.path, &mut self.allowance)?.ok_or(NO_KEY)?;
        let reader = &mut Reader::new(keys, &document, &mut self.allowance);
        let (mut edits, mut results) = (Edits::default(), Vec::new());
        for value in reader.select(&self.path)? {
            reader.visit(value)?;
            results.push(
                (value.kind == self.only)
                    .then(|| change(value, reader, &mut edits))
                    .transpose()?,
            );
        }
        save(keys, self.key, document, edits, &mut self.allowance, self.event)?;
        Ok(results)
    }

    fn answer(
        mut self,
        keys: &mut Keys<'_, '_>,
        reply: &mut ReplyWriter,
        change: impl FnMut(Span, &mut Reader<'_, '_, '_>, &mut Edits) -> Result<Token, Stop>,
    ) -> Done {
        let results = self.apply(keys, change)?;
        if self.path.is_legacy {
            reply.token(
                results
                    .iter()
                    .flatten()
                    .next_back()
                    .ok_or_else(|| self.no_match())?,
            );
        } else {
            reply.array(results.len());
            results
                .into_iter()
                .for_each(|result| reply.token(&result.unwrap_or(Token::Nil)));
        }
        Ok(())
    }

    fn no_match(&self) -> Failure {
        let article = if self.only == Type::Array { "an" } else { "a" };
        self.path
            .missing(&format!(" or not {article} {}", self.only.name()))
    }
}

fn toggle(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let update = Update::new(keys, args, Type::Boolean, "json.toggle")?;
    let is_legacy = update.path.is_legacy;
    update.answer(keys, reply, |value, reader, edits| {
        let (text, number) = if *reader.text(value)? == *b"true" {
            ("false", 0)
        } else {
            ("true", 1)
        };
        edits.replace(value.range(), &[text.as_bytes()])?;
        Ok(if is_legacy {
            Token::Bulk(text.into())
        } else {
            Token::Int(number)
        })
    })
}

fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    calculate(keys, args, reply, "json.numincrby", i128::checked_add, |a, b| {
        a + b
    })
}

fn multiply(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    calculate(keys, args, reply, "json.nummultby", i128::checked_mul, |a, b| {
        a * b
    })
}

fn raise(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    calculate(
        keys,
        args,
        reply,
        "json.numpowby",
        |a, b| a.checked_pow(b.try_into().ok()?),
        libm::pow,
    )
}

fn calculate(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    event: &'static str,
    of_integers: fn(i128, i128) -> Option<i128>,
    of_floats: fn(f64, f64) -> f64,
) -> Done {
    const NO_NUMBER: Failure = Failure::new("ERR bad input number");
    let mut update = Update::new(keys, args, Type::Number, event)?;
    let operand = Node::root(&update.parse(keys, args.get(3)?)?.text)
        .number()
        .ok_or(NO_NUMBER)?;
    let results = update.apply(keys, |value, reader, edits| {
        let result = match (
            Node::root(&reader.text(value)?).number().ok_or(NO_NUMBER)?,
            operand,
        ) {
            (Number::Integer(a), Number::Integer(b)) => of_integers(a, b)
                .and_then(Number::integer)
                .ok_or(Failure::new("ERR result is not a 64-bit integer"))?,
            (a, b) => Number::float(of_floats(a.as_float(), b.as_float()))
                .ok_or(Failure::new("ERR result is not a number"))?,
        };
        edits.replace(value.range(), &[&result.text()])?;
        Ok(result)
    })?;
    reply.versioned(
        |two| match results.iter().flatten().next_back() {
            Some(last) if update.path.is_legacy => two.bulk(&last.text()),
            None if update.path.is_legacy => two.error(update.no_match().text()),
            _ => {
                let texts = Vec::from_iter(
                    results
                        .iter()
                        .map(|result| result.map_or("null".into(), Number::text)),
                );
                two.bulk(&[b"[", &texts.join(&b',')[..], b"]"].concat());
            }
        },
        |three| {
            three.array(results.len());
            results.iter().for_each(|result| put_number(three, *result));
        },
    );
    Ok(())
}

fn append_to_strings(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 4)?;
    let last = args.len() - 1;
    let mut update = Update::new(keys, &Args(&args.0[..last]), Type::String, "json.strappend")?;
    let suffix = update.parse(keys, args.get(last)?)?;
    let suffix = Node::root(&suffix.text);
    if suffix.kind() != Type::String {
        return Err(wrong_type("string", suffix.type_name()).into());
    }
    let added = suffix.string().len();
    update.answer(keys, reply, |string, reader, edits| {
        let end = string.inside().end;
        edits.replace(end..end, &[&suffix.text[Span::from(suffix).inside()]])?;
        let length = Node::root(&reader.text(string)?).string().len();
        Ok(Token::Int((length + added) as i64))
    })
}

fn append(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let update = Update::new(keys, args, Type::Array, "json.arrappend")?;
    add_elements(keys, update, None, args.from(3), reply)
}

fn insert(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let update = Update::new(keys, args, Type::Array, "json.arrinsert")?;
    add_elements(keys, update, Some(args.int(3)?), args.from(4), reply)
}

fn add_elements(
    keys: &mut Keys<'_, '_>,
    mut update: Update<'_>,
    index: Option<i64>,
    values: &[Bytes],
    reply: &mut ReplyWriter,
) -> Done {
    let values: Vec<_> = values
        .iter()
        .map(|value| update.parse(keys, value))
        .collect::<Result<_, _>>()?;
    update.answer(keys, reply, |array, reader, edits| {
        let texts: Vec<_> = values
            .iter()
            .map(|value| value.at_depth(array.depth + 1))
            .collect::<Result<_, _>>()?;
        let (elements, length) = (texts.join(&b','), reader.child_count(array)? as i64);
        match index
            .map(|index| from_end(index, length))
            .filter(|index| *index != length)
        {
            None => edits.append(array, &elements)?,
            Some(index) => {
                let next = reader
                    .element(array, index)?
                    .ok_or(Failure::new("ERR index out of bounds"))?;
                edits.replace(next.start..next.start, &[&elements, b","])?;
            }
        }
        Ok(Token::Int(length + values.len() as i64))
    })
}

fn pop(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 4)?;
    let (index, mut bytes) = (if args.len() == 4 { args.int(3)? } else { -1 }, 0);
    let limit = ReplyLimit::of(reply);
    Update::new(keys, args, Type::Array, "json.arrpop")?.answer(keys, reply, |array, reader, edits| {
        let length = reader.child_count(array)? as i64;
        let Some(popped) = reader.element(array, from_end(index, length).max(0).min(length - 1))? else {
            return Ok(Token::Nil);
        };
        bytes += popped.bytes();
        limit.check(bytes)?;
        edits.remove(&[popped]);
        Ok(Token::Bulk(reader.text(popped)?.into_owned().into()))
    })
}

fn trim(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (start, stop) = (args.int(3)?, args.int(4)?);
    Update::new(keys, args, Type::Array, "json.arrtrim")?.answer(keys, reply, |array, reader, edits| {
        let (length, inside) = (reader.child_count(array)? as i64, array.inside());
        let (start, stop) = (
            from_end(start, length).max(0),
            from_end(stop, length).max(0).min(length - 1),
        );
        match reader
            .element(array, start)?
            .zip(reader.element(array, stop)?)
            .filter(|_| start <= stop)
        {
            Some((first, last)) => {
                edits.replace(inside.start..first.start, &[])?;
                edits.replace(last.end..inside.end, &[])?;
                Ok(Token::Int(stop - start + 1))
            }
            None => edits.replace(inside, &[]).map(|()| Token::Int(0)),
        }
    })
}
