//! The `redis` library of Lua scripts: `redis.call`, and the script's other access to the server. As in Lua's C API,
//! a function returns how many results it has pushed. `Raise::Top` raises the value on top of the stack as an error.

use bytes::Bytes;
use quorate_proto::{REDIS_VERSION, Resp, double};

use crate::budget::MemoryCharge;
use crate::convert::{push_reply, push_tagged};
use crate::raise::{Done, Raise, Returned};
use crate::text::{trimmed, truncated, until_nul};
use crate::vm::{Kind, Slot, Stack};
use crate::{CutOff, MAY_RUN, functions, sandbox};

const CONSTANTS: [(&str, u32); 9] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];
/// The steps charged for a command. The script's time limit is checked once every so many steps. Commands can be
/// slow, so this has it checked after every few.
const STEPS_PER_COMMAND: usize = 128;

pub(super) fn open(stack: &mut Stack<'_>, library: i32) -> Done {
    for (name, number) in CONSTANTS {
        stack.set_field(library, name, |stack| stack.push_number(number.into()))?;
    }
    let metatable = stack.push_table()?;
    stack.set_functions(metatable, &[("__index", functions::index)])?;
    stack.set_metatable(library);
    stack.set_functions(
        library,
        &[
            ("call", |stack| {
                if command(stack, None)? {
                    Ok(1)
                } else {
                    Err(Raise::Top)
                }
            }),
            ("pcall", |stack| command(stack, None).map(|_| 1)),
            ("acl_check_cmd", acl_check_cmd),
            ("error_reply", error_reply),
            ("status_reply", status_reply),
            ("sha1hex", sha1hex),
            ("log", log),
            ("setresp", setresp),
            ("set_repl", set_repl),
            ("replicate_commands", |stack| stack.push_bool(true).map(|()| 1)),
            ("breakpoint", |stack| stack.push_bool(false).map(|()| 1)),
            ("debug", |_| Ok(0)),
        ],
    )
}

pub(crate) fn set_version(stack: &mut Stack<'_>) -> Done {
    let globals = stack.push_slot(Slot::Globals)?;
    stack.get_field(globals, "redis")?;
    let library = sandbox::contents(stack, stack.top())?;
    let number = REDIS_VERSION
        .split('.')
        .flat_map(str::parse::<u32>)
        .fold(0, |number, part| number << 8 | part);
    stack.set_field(library, "REDIS_VERSION_NUM", |stack| {
        stack.push_number(number.into())
    })?;
    stack.set_field(library, "REDIS_VERSION", |stack| {
        stack.push_text(REDIS_VERSION.as_bytes())
    })
}

fn push_failure(stack: &mut Stack<'_>, text: &str) -> Done {
    push_tagged(stack, "err", |stack| {
        stack.push_text(format!("ERR {text}").as_bytes())
    })
}

fn fail(stack: &mut Stack<'_>, text: &str) -> Returned {
    push_failure(stack, text).and(Err(Raise::Top))
}

fn acl_check_cmd(stack: &mut Stack<'_>) -> Returned {
    if !command(stack, Some(MAY_RUN))? {
        return Err(Raise::Top);
    }
    stack
        .push_bool(stack.number(stack.top()) == Some(1.0))
        .map(|()| 1)
}

/// Runs the arguments as a command, with `first` prepended if given, and pushes the reply. Returns false if the reply
/// is an error.
fn command(stack: &mut Stack<'_>, first: Option<&'static str>) -> Done<bool> {
    let (budget, count) = (stack.budget(), stack.top());
    if count == 0 {
        return push_failure(
            stack,
            "Please specify at least one argument for this redis lib call",
        )
        .map(|()| false);
    }
    let mut held = MemoryCharge::new(budget);
    let mut words = Vec::with_capacity(count as usize);
    words.extend(first.map(Bytes::from));
    for at in 1..=count {
        words.push(if stack.kind(at) == Kind::Number {
            // Adding zero turns -0 into 0, which an argument that must be an integer needs.
            double(stack.number(at).unwrap_or_default() + 0.0).into()
        } else if let Some(word) = stack.text(at) {
            held.add(word.len())?;
            budget.spend_bytes(word.len())?;
            Bytes::copy_from_slice(word)
        } else {
            return push_failure(
                stack,
                "Lua redis lib command arguments must be strings or integers",
            )
            .map(|()| false);
        });
    }
    budget.spend(STEPS_PER_COMMAND)?;
    let reply = stack.command(words).ok_or_else(|| budget.cut(CutOff::ByHost))?;
    drop(held);
    let is_error = push_reply(stack, &reply, stack.session().version.get())?;
    Ok(!is_error)
}

fn sole_text<'a>(stack: &Stack<'a>) -> Option<&'a [u8]> {
    (stack.top() == 1 && stack.kind(1) == Kind::String)
        .then(|| stack.kept_text(1))
        .flatten()
}

fn error_reply(stack: &mut Stack<'_>) -> Returned {
    let Some(text) = sole_text(stack).map(until_nul) else {
        return push_failure(stack, "wrong number or type of arguments").map(|()| 1);
    };
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let (code, message) = match text.iter().position(|&byte| byte == b' ') {
        Some(space) => text.split_at(space + 1),
        None => (&b"ERR "[..], text),
    };
    push_tagged(stack, "err", |stack| {
        stack.push_text(&[code, trimmed(message)].concat())
    })
    .map(|()| 1)
}

fn status_reply(stack: &mut Stack<'_>) -> Returned {
    match sole_text(stack) {
        Some(_) => push_tagged(stack, "ok", |stack| stack.push_copy(1)),
        None => push_failure(stack, "wrong number or type of arguments"),
    }
    .map(|()| 1)
}

fn sha1hex(stack: &mut Stack<'_>) -> Returned {
    if stack.top() != 1 {
        return fail(stack, "wrong number of arguments");
    }
    let text = stack.kept_text(1).unwrap_or_default();
    stack.budget().spend(text.len())?;
    stack.return_text(&crate::digest(text))
}

/// `redis.log` checks its arguments but writes nothing, so that a client cannot flood a node's log.
fn log(stack: &mut Stack<'_>) -> Returned {
    match stack.number(1).map(truncated) {
        _ if stack.top() < 2 => fail(stack, "redis.log() requires two arguments or more."),
        None => fail(stack, "First argument must be a number (log level)."),
        Some(0..=3) => Ok(0),
        Some(_) => fail(stack, "Invalid log level."),
    }
}

fn setresp(stack: &mut Stack<'_>) -> Returned {
    let version = match stack.number(1).map(truncated) {
        _ if stack.top() != 1 => return fail(stack, "redis.setresp() requires one argument."),
        Some(2) => Resp::Two,
        Some(3) => Resp::Three,
        _ => return fail(stack, "RESP version must be 2 or 3."),
    };
    stack.session().version.set(version);
    Ok(0)
}

/// `redis.set_repl` checks its argument but has no effect, since every write is replicated.
fn set_repl(stack: &mut Stack<'_>) -> Returned {
    match stack.number(1).map_or(0, truncated) {
        _ if stack.top() != 1 => fail(stack, "redis.set_repl() requires one argument."),
        0..=3 => Ok(0),
        _ => fail(
            stack,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ),
    }
}
