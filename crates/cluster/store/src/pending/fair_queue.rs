//! A queue in which clients take turns by cost: weighted fair queueing (Demers, Keshav and Shenker, 1989).
//!
//! Each client's items keep their order. Among the clients, the next is the one whose first item would end soonest if all
//! were served at once at equal rates. That ideal server is simulated in *virtual time*, which is the service that each
//! waiting client has had. So a cheap request passes the backlogs of others, and a costly one is not starved.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use quorate_storage::StoreId;

/// Virtual time has this many steps for one unit of cost, since it advances by a cost divided among the clients.
const STEPS: u64 = 1 << 12;

/// The ideal server works for at most this many clients for each that really waits. Otherwise a stream of new connections
/// would pile up there, and slow down virtual time until a costly item starves.
const CLIENTS_PER_WAITING: usize = 4;

/// A connection at one of the cluster's stores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Client {
    pub(crate) store: StoreId,
    pub(crate) number: u64,
}

/// What one client has waiting in a queue.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The client.
    pub client: Client,
    /// How many of its requests wait.
    pub requests: u64,
    /// Their estimated cost.
    pub rows: u64,
    /// When the oldest began to wait.
    pub since_us: u64,
}

/// A waiting client, after the virtual time at which its first item would end.
pub(crate) type Turn = (u64, Client);

/// One client's items, and its place in virtual time.
#[derive(Debug)]
struct Flow<T> {
    items: VecDeque<T>,
    /// The virtual time at which the items that have left would end.
    served: u64,
    /// The virtual time at which the first item would end.
    due: u64,
    /// The cost of the item that left last, which is taken for that of the next.
    cost: u64,
}

#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    flows: BTreeMap<Client, Flow<T>>,
    /// The flows with items, by `due`.
    waiting: BTreeSet<Turn>,
    /// The flows without items, by `served`. The ideal server is still at work for them.
    idle: BTreeSet<(u64, Client)>,
    /// The virtual time.
    now: u64,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self {
            flows: BTreeMap::new(),
            waiting: BTreeSet::new(),
            idle: BTreeSet::new(),
            now: 0,
            len: 0,
        }
    }
}

impl<T> FairQueue<T> {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether an item of this client waits.
    #[inline]
    pub(crate) fn has(&self, client: Client) -> bool {
        !self.is_empty() && self.flows.get(&client).is_some_and(|flow| !flow.items.is_empty())
    }

    /// Adds an item. `cost` is asked only if the client has no other.
    pub(crate) fn push(&mut self, client: Client, item: T, cost: impl FnOnce(&T) -> u64) {
        let flow = self.flows.entry(client).or_insert_with(|| Flow {
            items: VecDeque::new(),
            served: 0,
            due: 0,
            cost: 0,
        });
        if flow.items.is_empty() {
            self.idle.remove(&(flow.served, client));
            (flow.served, flow.cost) = (flow.served.max(self.now), cost(&item));
            flow.due = flow.served + flow.cost * STEPS;
            self.waiting.insert((flow.due, client));
        }
        flow.items.push_back(item);
        self.len += 1;
    }

    /// The clients with items, in the order of their turns. A caller that has passed over some resumes `after` the last.
    pub(crate) fn turns(&self, after: Option<Turn>) -> impl Iterator<Item = Turn> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.waiting.range((start, Bound::Unbounded)).copied()
    }

    /// A client's first item, and the cost that its turn assumes for it.
    pub(crate) fn first(&self, client: Client) -> Option<(&T, u64)> {
        let flow = self.flows.get(&client)?;
        Some((flow.items.front()?, flow.cost))
    }

    /// Takes out a client's first item, and charges the client its `cost`.
    pub(crate) fn pop(&mut self, client: Client, cost: impl FnOnce(&T) -> u64) -> Option<T> {
        let clients = self.flows.len().min(CLIENTS_PER_WAITING * self.waiting.len()) as u64;
        let flow = self.flows.get_mut(&client)?;
        let item = flow.items.pop_front()?;
        self.len -= 1;
        self.waiting.remove(&(flow.due, client));
        flow.cost = cost(&item).max(1);
        // A client that was passed over gets no credit for that time.
        flow.served = flow.served.max(self.now) + flow.cost * STEPS;
        flow.due = flow.served + flow.cost * STEPS;
        self.now += (flow.cost * STEPS).div_ceil(clients);
        if flow.items.is_empty() {
            flow.items = VecDeque::new();
            self.idle.insert((flow.served, client));
        } else {
            self.waiting.insert((flow.due, client));
        }
        self.forget_served();
        Some(item)
    }

    /// Takes out the item whose turn it is.
    pub(crate) fn pop_next(&mut self, cost: impl FnOnce(&T) -> u64) -> Option<T> {
        let (_, client) = self.turns(None).next()?;
        self.pop(client, cost)
    }

    fn forget_served(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
        while let Some(&(served, client)) = self.idle.first()
            && served <= self.now
        {
            self.idle.pop_first();
            self.flows.remove(&client);
        }
    }

    /// Each waiting client with its items, and the last cost that it was charged.
    pub(crate) fn flows(&self) -> impl Iterator<Item = (Client, &VecDeque<T>, u64)> {
        let waiting = self.flows.iter().filter(|(_, flow)| !flow.items.is_empty());
        waiting.map(|(client, flow)| (*client, &flow.items, flow.cost))
    }

    /// Takes out the items for which `which` holds, those of each client in order. It may change the others.
    pub(crate) fn extract(&mut self, mut which: impl FnMut(Client, &mut T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        for (client, flow) in self.flows.iter_mut().filter(|(_, flow)| !flow.items.is_empty()) {
            let mut items = Vec::from(std::mem::take(&mut flow.items));
            taken.extend(items.extract_if(.., |item| which(*client, item)));
            flow.items = items.into();
            if flow.items.is_empty() {
                self.waiting.remove(&(flow.due, *client));
                self.idle.insert((flow.served, *client));
            }
        }
        self.len -= taken.len();
        self.forget_served();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client's number, and the cost of its request.
    type Item = (u64, u64);

    fn push(queue: &mut FairQueue<Item>, item: Item) {
        let client = Client {
            store: StoreId(1),
            number: item.0,
        };
        queue.push(client, item, |item| item.1);
    }

    fn pop(queue: &mut FairQueue<Item>) -> Item {
        queue.pop_next(|item| item.1).unwrap()
    }

    #[test]
    fn a_cheap_request_goes_ahead_of_backlogs_and_of_many_costly_single_requests() {
        for depth in [1, 50] {
            let mut queue = FairQueue::default();
            (1..=100).for_each(|client| (0..depth).for_each(|_| push(&mut queue, (client, 60_000))));
            for _ in 0..1_000 {
                let costly = pop(&mut queue);
                push(&mut queue, costly);
                push(&mut queue, (0, 5));
                assert_eq!(pop(&mut queue), (0, 5));
            }
        }
    }

    #[test]
    fn clients_with_backlogs_get_equal_shares_of_the_cost() {
        let (mut queue, mut served) = (FairQueue::default(), [0; 3]);
        for item in [(0, 5), (1, 400), (2, 9_000)] {
            (0..3).for_each(|_| push(&mut queue, item));
        }
        while served[2] < 900_000 {
            let item = pop(&mut queue);
            served[item.0 as usize] += item.1;
            push(&mut queue, item);
        }
        assert!(
            served.iter().all(|cost| cost.abs_diff(900_000) <= 18_000),
            "{served:?}"
        );
    }

    #[test]
    fn a_stream_of_new_clients_starves_nobody() {
        let mut queue = FairQueue::default();
        push(&mut queue, (0, 1_000));
        let passed = (1..100_000).position(|client| {
            push(&mut queue, (client, 10));
            pop(&mut queue).0 == 0
        });
        assert!(passed.is_some_and(|count| count < 1_000), "{passed:?}");
    }

    #[test]
    fn a_client_keeps_its_order_and_nothing_is_left_of_it_afterwards() {
        let mut queue = FairQueue::default();
        for item in [(1, 900), (1, 1), (2, 7), (1, 30), (1, 2), (3, 7)] {
            push(&mut queue, item);
        }
        assert_eq!(
            queue.extract(|_, item| item.1 == 1 || item.0 == 3),
            [(1, 1), (3, 7)]
        );
        assert_eq!(
            [(); 4].map(|()| pop(&mut queue)),
            [(2, 7), (1, 900), (1, 30), (1, 2)]
        );
        assert!(queue.is_empty() && queue.flows.is_empty() && queue.idle.is_empty());
    }
}
