//! Numbers in arguments.

use super::failure::Failure;
use crate::wire::parse_i64;

pub(super) fn integer(text: &[u8]) -> Result<i64, Failure> {
    parse_i64(text).ok_or(Failure::NotAnInteger)
}
