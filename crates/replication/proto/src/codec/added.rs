//! The encoding of a field that was added to a type after a release.
//!
//! While such a field has its default value it takes no bytes, so older nodes can read the type. Any other value follows
//! a marker, and needs a [`Feature`](crate::Feature). The next field must begin with a varint or with a tag below 128.
//! Neither can look like the marker, which is a varint that is longer than necessary.

#[cfg(test)]
use super::Page;
use super::{DecodeError, Reader, Sink, Wire};
use crate::ordered::{Assertion, LockOptions};

/// Selects this encoding.
pub(crate) struct Added;

const MARKER: [u8; 2] = [0x80, 0x00];

macro_rules! added {
    ($($type:ty),+) => {$(
        impl Wire<Added> for $type {
            const BYTES_MIN: usize = 0;

            fn put(&self, out: &mut impl Sink) {
                if *self != Self::default() {
                    out.extend_from_slice(&MARKER);
                    <Self as Wire>::put(self, out);
                }
            }

            fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                if !reader.skip(&MARKER) {
                    return Ok(Self::default());
                }
                match <Self as Wire>::take(reader, what)? {
                    value if value == Self::default() => Err(reader.unknown_tag(what, MARKER[0])),
                    value => Ok(value),
                }
            }

            #[cfg(test)]
            fn draw(page: &mut Page) -> String {
                format!("added {}", <Self as Wire>::draw(page))
            }
        }
    )+};
}

added!(Option<crate::Reason>);
added!(bool, u64, Assertion, LockOptions);
added!(Option<crate::ShardUsage>, Option<crate::StoreUsage>);
added!(crate::MergeState, Option<crate::Sender>);
added!(u8, Vec<crate::Lock>);
added!(crate::BlockedClients);
added!(crate::Traffic);
