//! Turns `host:port` into socket addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

use quorate_resolver::{Lookup, timed_out};

/// After this time a lookup counts as a failed attempt, so that the cause is logged and the peer's other address is
/// tried. The lookup goes on, and a later attempt uses its answer.
const LOOKUP_MAX: Duration = Duration::from_secs(1);

/// Looks up the address of a peer, at every attempt to connect to it.
pub trait Resolve: Send {
    /// Starts or continues to resolve `address`. While it is pending it is asked again with every
    /// [`Peers::on_timer`](crate::Peers::on_timer). Must not wait: it is called by the thread that drives Raft.
    fn resolve(&mut self, address: &str) -> Poll<io::Result<Vec<SocketAddr>>>;
}

/// The system's resolver. Numeric addresses are answered at once, and names are looked up in the background.
#[derive(Default, Debug)]
pub struct SystemResolver {
    lookups: BTreeMap<String, Lookup>,
}

impl Resolve for SystemResolver {
    fn resolve(&mut self, address: &str) -> Poll<io::Result<Vec<SocketAddr>>> {
        if let Ok(address) = address.parse() {
            return Poll::Ready(Ok(vec![address]));
        }
        let Some(lookup) = self.lookups.get(address) else {
            self.lookups.insert(address.to_owned(), Lookup::begin(address));
            return Poll::Pending;
        };
        let found = match lookup.answer() {
            Some(found) => found,
            None if lookup.begun().elapsed() < LOOKUP_MAX => return Poll::Pending,
            None => Err(timed_out()),
        };
        self.lookups.remove(address);
        Poll::Ready(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_answered_at_once_and_names_later() {
        let mut resolver = SystemResolver::default();
        let Poll::Ready(Ok(addresses)) = resolver.resolve("127.0.0.1:5") else {
            panic!("a number waits for a lookup");
        };
        assert_eq!(addresses, ["127.0.0.1:5".parse().expect("address")]);
        for _ in 0..2 {
            assert!(resolver.resolve("localhost:5").is_pending(), "looked up in place");
            let found = loop {
                match resolver.resolve("localhost:5") {
                    Poll::Pending => std::thread::yield_now(),
                    // The machine is busy.
                    Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::TimedOut => {}
                    Poll::Ready(found) => break found.expect("localhost"),
                }
            };
            assert!(
                found
                    .iter()
                    .all(|address| address.ip().is_loopback() && address.port() == 5)
            );
        }
        assert!(resolver.lookups.is_empty());
    }
}
