//! Stores the libraries of FUNCTION LOAD, as three ordinary hashes in a database that clients cannot select, and that
//! also has the cached scripts. `call` and `reply_to` run a Redis command there.

use bytes::Bytes;
use quorate_proto::{Library, LibraryFunction, Reply, Token};

use crate::commands::scripts::{call, reply_to, text_in};
use crate::commands::{Done, Failure, Stop};
use crate::keys::Keys;
use crate::layout::databases::location_of_scripts;
use crate::layout::{Space, malformed, without_space};

/// Maps a library's name to what it has registered.
const LIBRARIES: &[u8] = b"libraries";
/// Maps a library's name to its digest, followed by its code.
const CODES: &[u8] = b"library codes";
/// Maps a function's name, in lower case, to the name of its library.
const FUNCTIONS: &[u8] = b"library functions";

const DIGEST_BYTES: usize = 40;

/// The limits ensure that all libraries fit into one reply, and into one log entry when they are restored.
pub(super) const LIBRARIES_MAX: usize = 1024;
const BYTES_MAX: usize = 16 << 20;
/// The overhead charged per function, besides its names and description.
const FUNCTION_BYTES: usize = 64;
pub(super) const TOO_MANY: Failure =
    Failure::new("ERR a cluster has at most 1024 libraries, with 16 MiB together");

/// A library, and the size that it is charged with.
struct Entry {
    library: Library,
    bytes: usize,
}

impl Entry {
    fn encode(&self) -> Reply {
        Reply::of(|out| {
            out.array(3 + 3 * self.library.functions.len());
            out.bulk(&self.library.name);
            out.bulk(&self.library.digest);
            out.length(self.bytes as u64);
            for function in &self.library.functions {
                out.bulk(&function.name);
                out.bulk_or_nil(function.description.as_deref());
                out.int(function.flags.into());
            }
        })
    }

    fn decode(row: Bytes) -> Result<Self, Stop> {
        let decode = || {
            let tokens = Vec::from_iter(Reply::decode(row).ok()?.tokens().skip(1));
            let mut triples = tokens.chunks(3).map(|triple| match triple {
                [Token::Bulk(name), text, Token::Int(number)] => {
                    Some((name.clone(), bulk(text.clone()), *number))
                }
                _ => None,
            });
            let (name, digest, bytes) = triples.next()??;
            let function = |(name, description, flags)| LibraryFunction {
                name,
                description,
                flags: flags as u8,
            };
            let functions = triples
                .map(|triple| triple.map(function))
                .collect::<Option<_>>()?;
            Some(Self {
                library: Library {
                    name,
                    digest: digest?,
                    functions,
                },
                bytes: bytes as usize,
            })
        };
        decode().ok_or_else(|| malformed("library").into())
    }
}

fn bulk(token: Token) -> Option<Bytes> {
    match token {
        Token::Bulk(bytes) => Some(bytes),
        _ => None,
    }
}

fn entries(keys: &mut Keys<'_, '_>) -> Result<Vec<Entry>, Stop> {
    reply_to(keys, "hvals", &[LIBRARIES])?
        .tokens()
        .filter_map(bulk)
        .map(Entry::decode)
        .collect()
}

/// All libraries, sorted by name.
pub(super) fn all(keys: &mut Keys<'_, '_>) -> Result<Vec<Library>, Stop> {
    let mut all = Vec::from_iter(entries(keys)?.into_iter().map(|entry| entry.library));
    all.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

/// The code of a library.
#[derive(Clone, Default, Debug)]
pub struct Code {
    /// The SHA-1 of the text.
    pub digest: Bytes,
    /// The source as it was loaded.
    pub text: Bytes,
}

pub(super) fn code(keys: &mut Keys<'_, '_>, library: &[u8]) -> Result<Option<Code>, Stop> {
    match text_in(keys, &[CODES], library)? {
        Some(row) if row.len() < DIGEST_BYTES => Err(malformed("code of a library").into()),
        row => Ok(row.map(|mut text| Code {
            digest: text.split_to(DIGEST_BYTES),
            text,
        })),
    }
}

/// The code of the library that has this function.
pub(crate) fn code_of_function(keys: &mut Keys<'_, '_>, function: &[u8]) -> Result<Option<Code>, Stop> {
    text_in(keys, &[FUNCTIONS], &function.to_ascii_lowercase())?
        .map_or(Ok(None), |library| code(keys, &library))
}

/// The digest of the library that has this function, and whether the function has the flag `no-writes`.
pub(crate) fn describe_function(
    keys: &mut Keys<'_, '_>,
    function: &Bytes,
) -> Result<Option<(Bytes, bool)>, Stop> {
    let Some(library) = text_in(keys, &[FUNCTIONS], &function.to_ascii_lowercase())? else {
        return Ok(None);
    };
    let row = text_in(keys, &[LIBRARIES], &library)?.ok_or_else(|| malformed("library"))?;
    let library = Entry::decode(row)?.library;
    let is_read_only = (library.functions.iter())
        .any(|own| own.name.eq_ignore_ascii_case(function) && own.flags & LibraryFunction::NO_WRITES != 0);
    Ok(Some((library.digest, is_read_only)))
}

/// The engine key of `CODES`, without the shard's prefix. Every change of a library writes it.
pub(super) fn row_of_codes() -> Bytes {
    without_space(&location_of_scripts(Space(0)).data_key(CODES))
}

/// Adds a library's size to `total`, and returns that size. Fails if the total exceeds the limit.
pub(super) fn count(total: &mut usize, library: &Library, code: &[u8]) -> Result<usize, Failure> {
    let of_function = |function: &LibraryFunction| {
        FUNCTION_BYTES
            + library.name.len()
            + function.name.len()
            + function.description.as_ref().map_or(0, Bytes::len)
    };
    let bytes = code.len() + library.functions.iter().map(of_function).sum::<usize>();
    *total += bytes;
    (*total <= BYTES_MAX).then_some(bytes).ok_or(TOO_MANY)
}

/// Adds libraries, each with its code. None of their names may exist yet.
pub(super) fn add(keys: &mut Keys<'_, '_>, libraries: Vec<(Library, Bytes)>) -> Done {
    let others = entries(keys)?;
    if others.len() + libraries.len() > LIBRARIES_MAX {
        return Err(TOO_MANY.into());
    }
    let mut total = others.iter().map(|entry| entry.bytes).sum();
    for (library, code) in libraries {
        let (bytes, name) = (count(&mut total, &library, &code)?, library.name.clone());
        for function in &library.functions {
            if call(
                keys,
                "hset",
                &[FUNCTIONS, &function.name.to_ascii_lowercase(), &name],
            )? != Some(Token::Int(1))
            {
                return Err(Failure::from(format!(
                    "ERR Function {} already exists",
                    function.name.escape_ascii()
                ))
                .into());
            }
        }
        call(
            keys,
            "hset",
            &[CODES, &name, &[&library.digest[..], &code].concat()],
        )?;
        let added = call(
            keys,
            "hset",
            &[LIBRARIES, &name, Entry { library, bytes }.encode().as_bytes()],
        )?;
        assert_eq!(added, Some(Token::Int(1)), "the library {name:?} was there");
    }
    Ok(())
}

/// Returns whether the library was there.
pub(super) fn remove(keys: &mut Keys<'_, '_>, name: &[u8]) -> Result<bool, Stop> {
    let Some(row) = text_in(keys, &[LIBRARIES], name)? else {
        return Ok(false);
    };
    for function in Entry::decode(row)?.library.functions {
        call(keys, "hdel", &[FUNCTIONS, &function.name.to_ascii_lowercase()])?;
    }
    call(keys, "hdel", &[CODES, name])?;
    call(keys, "hdel", &[LIBRARIES, name]).map(|_| true)
}

pub(super) fn remove_all(keys: &mut Keys<'_, '_>) -> Done {
    call(keys, "del", &[LIBRARIES, CODES, FUNCTIONS]).map(drop)
}
