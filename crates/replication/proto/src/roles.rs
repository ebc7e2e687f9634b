//! The roles of a node: whether it may hold the controller's shard, data shards, or both.

use std::fmt;
use std::str::FromStr;

#[cfg(test)]
use crate::codec::Page;
use crate::codec::{DecodeError, Reader, Sink, Wire};

/// The roles that the operator gave a node, at least one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Roles {
    /// It may hold the controller's shard.
    pub controller: bool,
    /// It may hold shards with data.
    pub store: bool,
}

impl Roles {
    /// The default.
    pub const BOTH: Self = Self {
        controller: true,
        store: true,
    };

    /// The names of the roles that it has.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let named = [(self.controller, "controller"), (self.store, "store")];
        named.into_iter().filter_map(|(has, name)| has.then_some(name))
    }
}

impl Default for Roles {
    fn default() -> Self {
        Self::BOTH
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Roles {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut roles = Self {
            controller: false,
            store: false,
        };
        for part in text.split(',').map(str::trim) {
            match part {
                "controller" => roles.controller = true,
                "store" => roles.store = true,
                _ => {
                    return Err(format!(
                        "`{part}` is not a role: controller, store, or controller,store"
                    ));
                }
            }
        }
        Ok(roles)
    }
}

const CONTROLLER: u8 = 1;
const STORE: u8 = 2;

/// A bit for each role.
impl Wire for Roles {
    const BYTES_MIN: usize = 1;

    fn put(&self, out: &mut impl Sink) {
        let bit = |has: bool, role: u8| if has { role } else { 0 };
        out.push(bit(self.controller, CONTROLLER) | bit(self.store, STORE));
    }

    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        match reader.byte(what)? {
            bits @ 1..=3 => Ok(Roles {
                controller: bits & CONTROLLER != 0,
                store: bits & STORE != 0,
            }),
            bits => Err(reader.unknown_tag(what, bits)),
        }
    }

    #[cfg(test)]
    fn draw(_: &mut Page) -> String {
        "Roles".into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_read_as_they_are_written() {
        for text in ["controller", "store", "controller,store"] {
            assert_eq!(text.parse::<Roles>().unwrap().to_string(), text);
        }
        assert_eq!("store, controller".parse(), Ok(Roles::BOTH));
        for text in ["", "stores", "controller,", "controller;store"] {
            let error = text.parse::<Roles>().unwrap_err();
            assert!(error.contains("is not a role"), "{text}: {error}");
        }
    }
}
