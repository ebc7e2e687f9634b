//! A proxy on loopback, between nodes and between clients and nodes. It can delay, lose and block what passes.
//!
//! Every ordered pair of nodes has its own port, at which node `a` connects to reach node `b`. A connection carries
//! both directions, and each direction can be delayed and blocked separately.
//!
//! These are the faults:
//!
//! - **Delay**: each piece that was read at once waits for a random time, and everything behind it waits, too. So
//!   nothing is reordered within a connection.
//! - **Loss**: TCP does not lose data in the middle of a connection. So if a message is lost, the connection breaks.
//!   The message and everything else under way on the connection are not delivered, and both ends notice. The
//!   probability counts for each piece that is read, which is mostly one request or one answer.
//! - **Block**: data is held back and the ends are not told, as if a router dropped packets. When the block ends, half
//!   of the connections deliver what was held back, as TCP does, and the other half break. Or all of them break, so
//!   that nothing that was sent during the block arrives.
//!
//! The seed decides the random numbers for each connection and direction, in the order of the pieces. But when
//! something passes depends on the machine, so runs with the same seed are similar, not equal.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_random::SplitMix64;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

/// How often a blocked connection checks whether it can go on.
const LOOK: Duration = Duration::from_millis(5);
const PIECE_BYTES: usize = 64 << 10;

/// One end of a link: a node, by its number from 0, or the clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum End {
    Node(usize),
    Clients,
}

/// Delays and losses of a link.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LinkFaults {
    /// The longest delay in milliseconds.
    pub delay_ms_max: u64,
    /// The probability that a piece is lost, in ten thousandths.
    pub loss: u64,
}

#[derive(Default)]
struct Rules {
    faults: LinkFaults,
    /// Delays and losses between clients and nodes.
    clients: LinkFaults,
    /// Directions that are blocked.
    blocked: BTreeSet<(End, End)>,
    /// Whether every connection that was blocked breaks.
    lose_held: bool,
    /// Links whose new connections are closed at once.
    refused: BTreeSet<(End, End)>,
}

struct Shared {
    seed: u64,
    rules: Mutex<Rules>,
    connections: AtomicU64,
    lost: AtomicU64,
    held: AtomicU64,
}

/// The proxy. The module explains it.
pub struct Proxy {
    shared: Arc<Shared>,
    runtime: Option<Runtime>,
}

impl Proxy {
    pub fn new(seed: u64) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("proxy")
            .enable_all()
            .build()
            .unwrap();
        let shared = Shared {
            seed,
            rules: Mutex::default(),
            connections: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            held: AtomicU64::new(0),
        };
        Self {
            shared: Arc::new(shared),
            runtime: Some(runtime),
        }
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it runs until it is dropped")
    }

    /// Returns the port at which `from` reaches `to`, which listens on `port`.
    pub fn link(&self, from: End, to: End, port: u16) -> u16 {
        let listener = self
            .runtime()
            .block_on(TcpListener::bind(("127.0.0.1", 0)))
            .unwrap();
        let own = listener.local_addr().unwrap().port();
        let shared = self.shared.clone();
        self.runtime().spawn(async move {
            while let Ok((dialer, _)) = listener.accept().await {
                let number = shared.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(connection(shared.clone(), [from, to], dialer, port, number));
            }
        });
        own
    }

    fn change(&self, how: impl FnOnce(&mut Rules)) {
        how(&mut self.shared.rules.lock().unwrap());
    }

    /// Sets delays and losses between nodes.
    pub fn set_faults(&self, faults: LinkFaults) {
        self.change(|rules| rules.faults = faults);
    }

    /// Sets delays and losses between clients and nodes.
    pub fn set_client_faults(&self, faults: LinkFaults) {
        self.change(|rules| rules.clients = faults);
    }

    /// Only nodes of the same set can reach each other. A node in no set reaches no other node. Clients reach all
    /// nodes.
    pub fn partition(&self, nodes: usize, sets: &[&[usize]]) {
        let of = |node: usize| sets.iter().position(|set| set.contains(&node));
        self.change(|rules| {
            rules.blocked.clear();
            for from in 0..nodes {
                for to in (0..nodes).filter(|to| *to != from) {
                    if of(from).is_none() || of(from) != of(to) {
                        rules.blocked.insert((End::Node(from), End::Node(to)));
                    }
                }
            }
        });
    }

    /// Blocks one direction between two nodes.
    pub fn block(&self, from: usize, to: usize) {
        self.change(|rules| _ = rules.blocked.insert((End::Node(from), End::Node(to))));
    }

    /// From now on, closes new connections of clients to this node, like a port forwarder without a target.
    pub fn refuse_clients(&self, node: usize) {
        self.change(|rules| _ = rules.refused.insert((End::Clients, End::Node(node))));
    }

    /// From now on, every connection that was blocked breaks.
    pub fn lose_held(&self) {
        self.change(|rules| rules.lose_held = true);
    }

    /// Ends all blocks.
    pub fn heal(&self) {
        self.change(|rules| rules.blocked.clear());
    }

    pub fn passed(&self) -> String {
        let count = |of: &AtomicU64| of.load(Ordering::Relaxed);
        format!(
            "{} connections, {} broken by losses, {} pieces held back",
            count(&self.shared.connections),
            count(&self.shared.lost),
            count(&self.shared.held)
        )
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs both directions of a connection. When one ends, so does the other.
async fn connection(shared: Arc<Shared>, [from, to]: [End; 2], dialer: TcpStream, port: u16, number: u64) {
    if shared.rules.lock().unwrap().refused.contains(&(from, to)) {
        return;
    }
    let Ok(target) = TcpStream::connect(("127.0.0.1", port)).await else {
        return;
    };
    if dialer
        .set_nodelay(true)
        .and_then(|()| target.set_nodelay(true))
        .is_err()
    {
        return;
    }
    let ((read_dialer, write_dialer), (read_target, write_target)) =
        (dialer.into_split(), target.into_split());
    let there = direction(&shared, (from, to), read_dialer, write_target, 2 * number);
    let back = direction(&shared, (to, from), read_target, write_dialer, 2 * number + 1);
    either(there, back).await;
}

/// Waits until one of the two ends.
async fn either(a: impl Future<Output = ()>, b: impl Future<Output = ()>) {
    let (mut a, mut b) = (std::pin::pin!(a), std::pin::pin!(b));
    std::future::poll_fn(|context| {
        if a.as_mut().poll(context).is_ready() {
            return std::task::Poll::Ready(());
        }
        b.as_mut().poll(context)
    })
    .await;
}

async fn direction(
    shared: &Shared,
    link: (End, End),
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    number: u64,
) {
    let mut chance = SplitMix64::new(shared.seed ^ number.wrapping_mul(0xD134_2543_DE82_EF95));
    let is_clients = link.0 == End::Clients || link.1 == End::Clients;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let Ok(length @ 1..) = from.read(&mut piece).await else {
            return;
        };
        let faults = {
            let rules = shared.rules.lock().unwrap();
            if is_clients { rules.clients } else { rules.faults }
        };
        if faults.loss > 0 && chance.scaled(10_000) < faults.loss {
            shared.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if faults.delay_ms_max > 0 {
            let us = chance.scaled(faults.delay_ms_max * 1000);
            tokio::time::sleep(Duration::from_micros(us)).await;
        }
        let mut was_held = false;
        while shared.rules.lock().unwrap().blocked.contains(&link) {
            was_held = true;
            tokio::time::sleep(LOOK).await;
        }
        if was_held {
            shared.held.fetch_add(1, Ordering::Relaxed);
            if chance.scaled(2) == 0 || shared.rules.lock().unwrap().lose_held {
                return;
            }
        }
        if to.write_all(&piece[..length]).await.is_err() {
            return;
        }
    }
}
