//! Function libraries (`FUNCTION LOAD`, `FCALL`): `redis.register_function`, and access to what a library has
//! registered.
//!
//! Registrations are kept in a Lua table that maps each lower-case name to a table with the [`FIELDS`]. The flags are
//! stored as a bit mask.

use bytes::Bytes;
use quorate_proto::LibraryFunction;

use crate::raise::{Done, Raise, Returned};
use crate::vm::{Kind, Slot, Stack};

const NAME_BYTES_MAX: usize = 256;
const DESCRIPTION_BYTES_MAX: usize = 4096;
/// The most functions in one library.
const FUNCTIONS_MAX: usize = 4096;

/// The named arguments, each with its type and the error for a wrong type.
const FIELDS: [(&str, Kind, &str); 4] = [
    (
        "function_name",
        Kind::String,
        "ERR function_name argument given to redis.register_function must be a string",
    ),
    (
        "callback",
        Kind::Function,
        "ERR callback argument given to redis.register_function must be a function",
    ),
    (
        "description",
        Kind::String,
        "ERR description argument given to redis.register_function must be a string",
    ),
    (
        "flags",
        Kind::Table,
        "ERR flags argument to redis.register_function must be a table representing function flags",
    ),
];

/// Validates the name of a library or a function.
pub(crate) fn check_name(name: &[u8]) -> Result<(), &'static str> {
    if name.len() > NAME_BYTES_MAX {
        Err("ERR the name of a library or a function has at most 256 bytes")
    } else if name.is_empty()
        || !name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
    {
        Err(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        )
    } else {
        Ok(())
    }
}

/// The `__index` of `redis`, which has `register_function` only while the code of a library runs.
pub(crate) fn index(stack: &mut Stack<'_>) -> Returned {
    let registered = stack.push_slot(Slot::Registered)?;
    if stack.kind(registered) != Kind::Table || stack.text(2) != Some(b"register_function") {
        return Ok(0);
    }
    stack.push_closure(register, &[]).map(|()| 1)
}

/// Runs the compiled library on top of the stack. Returns the stack index of its registrations, or the error for the
/// client.
pub(crate) fn run_library(stack: &mut Stack<'_>) -> Done<Result<i32, Vec<u8>>> {
    let code = stack.top();
    // A fixed seed, so that the library registers the same functions every time.
    stack.session().begin(0);
    let registered = stack.push_table()?;
    stack.push_copy(registered)?;
    stack.set_slot(Slot::Registered);
    stack.push_copy(code)?;
    let outcome = match stack.call(0) {
        Ok(()) => Ok(registered),
        Err(Raise::Top) => {
            if stack.kind(stack.top()) == Kind::Table {
                stack.get_field(stack.top(), "err")?;
            }
            let why = stack.top_text();
            Err([
                b"ERR Error registering functions: ERR ",
                why.strip_prefix(b"ERR ").unwrap_or(why),
            ]
            .concat())
        }
        Err(raise) => return Err(raise),
    };
    stack.push_nil()?;
    stack.set_slot(Slot::Registered);
    Ok(outcome)
}

fn require(holds: bool, otherwise: &'static str) -> Done {
    holds.then_some(()).ok_or(Raise::Bare(otherwise))
}

fn register(stack: &mut Stack<'_>) -> Returned {
    let arguments = stack.top();
    let registered = stack.push_slot(Slot::Registered)?;
    require(
        stack.kind(registered) == Kind::Table,
        "redis.register_function can only be called on FUNCTION LOAD command",
    )?;
    let entry = stack.push_table()?;
    match arguments {
        1 => take_named(stack, entry)?,
        2 => {
            require(
                stack.text(1).is_some(),
                "ERR first argument to redis.register_function must be a string",
            )?;
            require(
                stack.kind(2) == Kind::Function,
                "ERR second argument to redis.register_function must be a function",
            )?;
            stack.set_field(entry, "function_name", |stack| stack.push_copy(1))?;
            stack.set_field(entry, "callback", |stack| stack.push_copy(2))?;
        }
        _ => {
            return Err(Raise::Bare(
                "ERR wrong number of arguments to redis.register_function",
            ));
        }
    }
    require(
        stack.get_field(entry, "function_name")? != Kind::Nil,
        "ERR redis.register_function must get a function name argument",
    )?;
    check_name(stack.top_text()).map_err(Raise::Bare)?;
    let key = stack.top_text().to_ascii_lowercase();
    require(
        stack.get_field(entry, "callback")? != Kind::Nil,
        "ERR redis.register_function must get a callback argument",
    )?;
    stack.push_text(&key)?;
    require(
        stack.get(registered) == Kind::Nil,
        "ERR Function already exists in the library",
    )?;
    stack.push_text(&key)?;
    stack.push_copy(entry)?;
    stack.set(registered).map(|()| 0)
}

/// Copies the named arguments, given as one table, into `entry`.
fn take_named(stack: &mut Stack<'_>, entry: i32) -> Done {
    require(
        stack.kind(1) == Kind::Table,
        "ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
    )?;
    stack.for_each(1, |stack, key, value| {
        stack.push_copy(key)?;
        let field = FIELDS
            .iter()
            .find(|(name, ..)| stack.top_text().eq_ignore_ascii_case(name.as_bytes()));
        let &(name, kind, error) = field.ok_or(Raise::Bare(
            "ERR unknown argument given to redis.register_function",
        ))?;
        // As a side effect, `text` converts a number to a string in place, so the check below accepts numbers as
        // strings.
        let bytes = stack.text(value).map_or(0, <[u8]>::len);
        require(stack.kind(value) == kind, error)?;
        require(
            name != "description" || bytes <= DESCRIPTION_BYTES_MAX,
            "ERR a description has at most 4096 bytes",
        )?;
        if name == "flags" {
            let flags = parse_flags(stack, value)?;
            stack.set_field(entry, name, |stack| stack.push_number(flags.into()))
        } else {
            stack.set_field(entry, name, |stack| stack.push_copy(value))
        }
    })
}

fn parse_flags(stack: &mut Stack<'_>, list: i32) -> Done<u8> {
    let mut flags = 0;
    for index in 1..=stack.length(list) {
        stack.budget().spend(1)?;
        stack.get_at(list, index)?;
        let is_given = |flag: &&str| stack.top_text().eq_ignore_ascii_case(flag.as_bytes());
        flags |= 1
            << LibraryFunction::FLAGS
                .iter()
                .position(is_given)
                .ok_or(Raise::Bare("ERR unknown flag given"))?;
        stack.pop(1);
    }
    Ok(flags)
}

fn describe(stack: &mut Stack<'_>, entry: i32) -> Done<LibraryFunction> {
    let mut text = |field| -> Done<_> {
        stack.get_field(entry, field)?;
        Ok(stack.text(stack.top()).map(Bytes::copy_from_slice))
    };
    let (name, description) = (text("function_name")?.unwrap_or_default(), text("description")?);
    stack.get_field(entry, "flags")?;
    let flags = stack.number(stack.top()).unwrap_or_default() as u8;
    Ok(LibraryFunction {
        name,
        description,
        flags,
    })
}

/// All registered functions, sorted by name, or the error for the client.
pub(crate) fn list(stack: &mut Stack<'_>, registered: i32) -> Done<Result<Vec<LibraryFunction>, Vec<u8>>> {
    let mut all = Vec::new();
    stack.for_each(registered, |stack, _, entry| {
        if all.len() <= FUNCTIONS_MAX {
            all.push(describe(stack, entry)?);
        }
        Ok(())
    })?;
    all.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(match all.len() {
        0 => Err("ERR No functions registered".into()),
        1..=FUNCTIONS_MAX => Ok(all),
        _ => Err(format!("ERR a library has at most {FUNCTIONS_MAX} functions").into()),
    })
}

/// Pushes the callback of a function, if it is registered.
pub(crate) fn push_callback(
    stack: &mut Stack<'_>,
    registered: i32,
    name: &[u8],
) -> Done<Option<LibraryFunction>> {
    stack.push_text(&name.to_ascii_lowercase())?;
    if stack.get(registered) != Kind::Table {
        return Ok(None);
    }
    let entry = stack.top();
    let function = describe(stack, entry)?;
    stack.get_field(entry, "callback").map(|_| Some(function))
}
