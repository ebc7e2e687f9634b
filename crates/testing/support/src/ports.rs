//! TCP ports on loopback that no other test gets, in this process or in another.
//!
//! A process claims a block of ports by binding the *UDP* port of the block's first number until it ends. So a port stays
//! reserved while its node is down, and a process that is killed leaves no claim behind.

use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The ports for tests. They are below the ports that `scripts/` uses, and below the ephemeral ports.
const ALL: Range<u16> = 10_000..24_000;
/// `quorate dev` needs ports that are 100 and 200 above its first one.
const BLOCK: u16 = 250;

/// Reserves one port.
pub fn one() -> u16 {
    static LEFT: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut left = LEFT.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match left.next() {
            Some(port) => return port,
            None => *left = block(),
        }
    }
}

/// Reserves 250 consecutive ports.
///
/// # Panics
/// If all blocks are taken.
#[must_use]
pub fn block() -> Range<u16> {
    let claim = |first: u16| {
        std::mem::forget(UdpSocket::bind(("127.0.0.1", first)).ok()?);
        Some(first..first + BLOCK).filter(|ports| !ports.clone().any(is_in_use))
    };
    ALL.step_by(BLOCK.into())
        .find_map(claim)
        .expect("a free block of ports")
}

/// Whether some other program listens on the port.
fn is_in_use(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_err()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn no_port_is_given_twice() {
        let mut ports: Vec<u16> = (0..300).map(|_| super::one()).collect();
        ports.extend(super::block());
        assert_eq!(BTreeSet::from_iter(ports).len(), 550);
    }
}
