//! The cluster-wide safe point of MVCC garbage collection: versions that are only visible before this timestamp may be
//! removed.
//!
//! It normally follows the retention period, but a client can also set it, as TiDB does. A service such as a backup can
//! *hold* it at a timestamp for a limited time. Holds and raises go through the same log, so a hold is either refused
//! or never passed.

use bytes::Bytes;
use quorate_proto::{CommandError, SafePoint, SafePointCommand, SafePointHold};

/// For this long after a client has set the safe point, it stops following the retention period. If that client goes
/// away, collection resumes afterwards.
const MANUAL_MS: u64 = 24 * 3_600_000;
const HOLDS_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 256;

/// The state after a command, and its answer. Timestamps above `present` are in the future.
pub(crate) fn apply(
    mut point: SafePoint,
    command: &SafePointCommand,
    now_ms: u64,
    present: u64,
) -> Result<(SafePoint, u64), CommandError> {
    point.holds.retain(|_, hold| now_ms < hold.until_ms);
    let answer = match *command {
        SafePointCommand::Set { to } | SafePointCommand::Follow { to } if to > present => {
            return Err(CommandError::OutOfRange);
        }
        // Clients send 0 to read the safe point.
        SafePointCommand::Set { to: 0 } => point.at,
        SafePointCommand::Set { to } => {
            point.manual_until_ms = now_ms.saturating_add(MANUAL_MS);
            raise(&mut point, to)
        }
        SafePointCommand::Follow { .. } if now_ms < point.manual_until_ms => point.at,
        SafePointCommand::Follow { to } => raise(&mut point, to),
        SafePointCommand::Hold { at, ttl_ms: 1.., .. } if at < point.at => point.at,
        SafePointCommand::Hold {
            ref service,
            at,
            ttl_ms,
        } => {
            point.holds.remove(service);
            if ttl_ms > 0 {
                if service.len() > NAME_BYTES_MAX || point.holds.len() >= HOLDS_MAX {
                    return Err(CommandError::OutOfRange);
                }
                let until_ms = now_ms.saturating_add(ttl_ms);
                point
                    .holds
                    .insert(Bytes::copy_from_slice(service), SafePointHold { at, until_ms });
            }
            lowest_hold(&point).unwrap_or(point.at)
        }
    };
    Ok((point, answer))
}

fn raise(point: &mut SafePoint, to: u64) -> u64 {
    let allowed = lowest_hold(point).map_or(to, |held| held.min(to));
    point.at = point.at.max(allowed);
    point.at
}

fn lowest_hold(point: &SafePoint) -> Option<u64> {
    point.holds.values().map(|hold| hold.at).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use SafePointCommand::{Follow, Set};

    fn hold(service: &str, at: u64, ttl_ms: u64) -> SafePointCommand {
        let service = Bytes::copy_from_slice(service.as_bytes());
        SafePointCommand::Hold { service, at, ttl_ms }
    }

    #[test]
    fn it_rises_as_far_as_holds_and_clients_allow() {
        let mut point = SafePoint::default();
        for (now_ms, command, expected) in [
            (0, Follow { to: 10 }, 10),
            (0, Follow { to: 5 }, 10),
            (0, hold("late", 9, 100), 10),
            (0, hold("backup", 20, 100), 20),
            (0, hold("export", 30, u64::MAX), 20),
            (99, Follow { to: 50 }, 20),
            (100, Follow { to: 50 }, 30),
            (100, Set { to: 40 }, 30),
            (100, hold("export", 0, 0), 30),
            (100, Set { to: 40 }, 40),
            (99 + MANUAL_MS, Follow { to: 50 }, 40),
            (99 + MANUAL_MS, Set { to: 0 }, 40),
            (100 + MANUAL_MS, Follow { to: 50 }, 50),
        ] {
            let answer;
            (point, answer) = apply(point, &command, now_ms, 1000).unwrap();
            assert_eq!(answer, expected, "{command:?} at {now_ms}");
        }
        for wrong in [Set { to: 1001 }, hold(&"n".repeat(NAME_BYTES_MAX + 1), 60, 1)] {
            assert_eq!(
                apply(point.clone(), &wrong, 0, 1000),
                Err(CommandError::OutOfRange)
            );
        }
    }
}
