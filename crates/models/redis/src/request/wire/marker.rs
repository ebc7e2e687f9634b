//! A gathered pipeline (several requests of one connection, its *steps*) travels as one list of commands. A marker
//! precedes the commands of each of its steps.

use bytes::{Buf, BufMut, Bytes};
use quorate_proto::{Run, Session, SessionWrite};

use crate::commands::Internal;

const IS_TRANSACTION: u8 = 1;
const LISTS_CHANGES: u8 = 2;

/// What the marker of a step says.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Marker {
    /// Whether its commands come from MULTI and EXEC.
    pub is_transaction: bool,
    /// Whether the answer is to list the keys that the pipeline has changed. Only the first step's counts.
    pub lists_changes: bool,
    /// Under ONCE (an exactly-once write): the slot that stores the step's answer, and its identity in the client's session.
    pub once: Option<(u16, SessionWrite)>,
}

impl Marker {
    /// Encodes the marker as a command.
    #[must_use]
    pub fn command(self) -> Vec<Bytes> {
        let name = Internal::BeginStep.name().into();
        if self == Self::default() {
            return vec![name, Bytes::from_static(&[0])];
        }
        let flags =
            u8::from(self.is_transaction) * IS_TRANSACTION + u8::from(self.lists_changes) * LISTS_CHANGES;
        let mut bytes = vec![flags];
        if let Some((slot, SessionWrite { session, fingerprint })) = self.once {
            bytes.put_u16_le(slot);
            bytes.put_u128_le(session.client);
            bytes.put_u64_le(session.seq);
            bytes.put_u64_le(session.lowest);
            bytes.put_u32_le(session.position);
            bytes.put_u64_le(fingerprint);
        }
        vec![name, bytes.into()]
    }

    /// Decodes a marker; `None` for any other command.
    #[must_use]
    pub fn of(command: &[Bytes]) -> Option<Self> {
        let (flags, mut once) = match command {
            [name, bytes] if name == Internal::BeginStep.name() => bytes.split_first()?,
            _ => return None,
        };
        let mut identity = || {
            let slot = once.try_get_u16_le().ok()?;
            let session = Session {
                client: once.try_get_u128_le().ok()?,
                seq: once.try_get_u64_le().ok()?,
                lowest: once.try_get_u64_le().ok()?,
                position: once.try_get_u32_le().ok()?,
            };
            let fingerprint = once.try_get_u64_le().ok()?;
            Some((slot, SessionWrite { session, fingerprint }))
        };
        Some(Self {
            is_transaction: flags & IS_TRANSACTION != 0,
            lists_changes: flags & LISTS_CHANGES != 0,
            once: identity(),
        })
    }
}

/// The steps of a gathered pipeline with their commands. Any other run has none.
pub fn gathered_steps(run: &Run) -> impl Iterator<Item = (Marker, &[Vec<Bytes>])> {
    let mut rest = &run.commands[..];
    std::iter::from_fn(move || {
        let (marker, after) = rest.split_first()?;
        let step = Marker::of(marker)?;
        let count = after
            .iter()
            .take_while(|command| Marker::of(command).is_none())
            .count();
        let commands;
        (commands, rest) = after.split_at(count);
        Some((step, commands))
    })
}
