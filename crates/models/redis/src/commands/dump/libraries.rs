//! The payload of FUNCTION DUMP: an opcode and the code for each library, as in an RDB file.

use bytes::Bytes;

use super::cursor::Cursor;
use super::payload::{VERSION, checked, put_string, seal};
use super::{Failure, Input as _, Reader};

/// The opcode that precedes a library.
pub const OPCODE: u8 = 245;

/// Appends a library.
pub fn put(out: &mut Vec<u8>, code: &[u8]) {
    out.push(OPCODE);
    put_string(out, code);
}

pub(crate) fn write(codes: &[Bytes]) -> Vec<u8> {
    let mut out = Vec::new();
    codes.iter().for_each(|code| put(&mut out, code));
    seal(out, VERSION)
}

/// Returns the code of each library. Any version is accepted, since the opcode identifies the format.
///
/// # Errors
///
/// Fails if the payload is corrupt, or holds something other than libraries.
pub fn read(payload: &Bytes) -> Result<Vec<Bytes>, Failure> {
    let (mut reader, mut codes) = (Reader::new(Cursor(checked(payload, u16::MAX)?)), Vec::new());
    while let Some(opcode) = reader.from.byte() {
        if opcode != OPCODE {
            return Err(Failure::new("ERR given type is not a function"));
        }
        codes.push(
            reader
                .string()
                .ok_or(Failure::new("ERR Failed loading library payload"))?,
        );
    }
    Ok(codes)
}
