//! The names of etcd key spaces. A cluster can hold many, each of which looks like an etcd of its own. The name is also the
//! address by which requests are routed to its shard.

use std::fmt;

use bytes::Bytes;

use crate::error::Error;

const DEFAULT: &str = "default";
/// As for a label in DNS, so that the name of any Kubernetes namespace fits.
const BYTES_MAX: usize = 63;

/// A valid name of a key space.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Name(Bytes);

impl Name {
    /// The key space of users who are bound to no other. It need not be created, and its address is empty.
    pub const DEFAULT: Self = Self(Bytes::new());

    /// Parses a name as people write it.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let is_valid = text.len() <= BYTES_MAX
            && text.first().is_some_and(u8::is_ascii_alphanumeric)
            && text
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte));
        match is_valid {
            false => Err(Error::InvalidName),
            true if text == DEFAULT.as_bytes() => Ok(Self::DEFAULT),
            true => Ok(Self(Bytes::copy_from_slice(text))),
        }
    }

    /// The inverse of [`Name::address`]. `None` if no key space can be there.
    #[must_use]
    pub fn at(address: &[u8]) -> Option<Self> {
        Some(Self::parse(address).unwrap_or_default()).filter(|name| name.0 == address)
    }

    /// The key by which its calls are routed, and at which its shard begins.
    #[must_use]
    pub fn address(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(
            str::from_utf8(&self.0)
                .ok()
                .filter(|text| !text.is_empty())
                .unwrap_or(DEFAULT),
        )
    }
}
