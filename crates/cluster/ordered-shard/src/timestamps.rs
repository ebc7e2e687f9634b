//! Fetches transaction timestamps from the oracle in one round trip (D5, docs/adr/0054).
//!
//! A timestamp must be above all that were handed out before it was requested, so the oracle's leader must not have been
//! deposed by then. The leader could confirm that with a round of heartbeats. That would add a round trip, and triple
//! the messages of the one node that every transaction needs. So the leader only makes an *offer*, and this worker asks
//! the other voters for their terms at the same time. If a majority has no higher term, no later leader had been elected
//! when the request came. No clock takes part.
//!
//! The requests of one turn (event-loop iteration) share a *round*. Any number of rounds may be under way, and they are
//! answered in order. Whenever something is unusual, all requests go to the leader as ordinary reads.
//!
//! Codes such as D5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{Answer, ForwardBody, OracleAnswer, OracleQuery, Query, TIMESTAMPS_MAX};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::StoreId;
use quorate_store::plugin::{Node, OwnRequest, Service, ServiceAction, ServiceEvent};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, ClientRequest, Target, Times};

/// The most timestamps in a round.
const ROUND_MAX: u32 = TIMESTAMPS_MAX / 2;

/// This worker's requests for timestamps.
#[derive(Default)]
pub(crate) struct Timestamps {
    /// The requests that came in this turn.
    new: Vec<Wanted>,
    /// The rounds under way, by their numbers.
    rounds: BTreeMap<u64, Round>,
    /// How many requests `new` and `rounds` have.
    waiting: usize,
    /// The round of each query that is under way, and whether the query asks for the offer.
    asked: BTreeMap<u64, (u64, bool)>,
    queries_sent: u64,
    /// The stores of the voters other than the leader, according to the last offer.
    followers: Vec<StoreId>,
    /// The lowest timestamp that the next round may hand out.
    next: u64,
}

struct Wanted {
    request: ClientRequest,
    count: u32,
    since_us: u64,
}

struct Round {
    requests: Vec<Wanted>,
    /// When the requests are given to the leader instead.
    until_us: u64,
    offer: Option<Offer>,
    /// The stores that were asked for their terms.
    asked: Vec<StoreId>,
    terms: BTreeMap<ReplicaId, Term>,
    /// How many of the round's queries have no outcome yet.
    open: usize,
}

struct Offer {
    first: u64,
    term: Term,
    /// The other voters. There are none if the leader has confirmed its leadership itself.
    followers: Vec<ReplicaId>,
}

impl Round {
    /// The first timestamp, once a majority has no higher term than the offer. The leader is one of it.
    fn confirmed(&self) -> Option<u64> {
        let offer = self.offer.as_ref()?;
        let agrees = |replica: &&ReplicaId| self.terms.get(*replica).is_some_and(|term| *term <= offer.term);
        let agreeing = offer.followers.iter().filter(agrees).count();
        (agreeing >= offer.followers.len().div_ceil(2)).then_some(offer.first)
    }
}

impl Service for Timestamps {
    /// Keeps a request for timestamps for the next round, unless it must take the ordinary way.
    fn intercept(&mut self, node: &dyn Node, times: Times, request: ClientRequest) -> Option<ClientRequest> {
        let ForwardBody::Read(Query::TxnTimestamps { count }) = request.body else {
            return Some(request);
        };
        // The request must not overtake an earlier one of its connection that has taken the ordinary way.
        let may_share =
            request.target == Target::Shard(CONTROLLER) && !node.has_routed(request.stream, request.target);
        if !may_share || !(1..=ROUND_MAX).contains(&count) || self.waiting >= node.options().requests_max {
            return Some(request);
        }
        self.waiting += 1;
        self.new.push(Wanted {
            request,
            count,
            since_us: times.mono_us,
        });
        None
    }

    fn on(&mut self, node: &mut dyn Node, times: Times, event: ServiceEvent<'_>) -> Vec<ServiceAction> {
        match event {
            ServiceEvent::EndOfTurn => self.begin(node),
            ServiceEvent::Answered(query, outcome) => self.answered(node, times, query, outcome),
            ServiceEvent::Tick if self.rounds.values().any(|round| round.until_us <= times.mono_us) => {
                self.give_up(times)
            }
            ServiceEvent::Tick => Vec::new(),
        }
    }

    fn take_back(&mut self) -> Vec<ClientRequest> {
        self.take_all().into_iter().map(|wanted| wanted.request).collect()
    }
}

impl Timestamps {
    /// Begins the rounds for the requests of this turn. Returns the queries to send.
    fn begin(&mut self, node: &dyn Node) -> Vec<ServiceAction> {
        let mut queries = Vec::new();
        while !self.new.is_empty() {
            let (mut count, mut taken) = (0, 0);
            while let Some(wanted) = self
                .new
                .get(taken)
                .filter(|wanted| count + wanted.count <= ROUND_MAX)
            {
                (count, taken) = (count + wanted.count, taken + 1);
            }
            let requests = Vec::from_iter(self.new.drain(..taken));
            let until_us = |wanted: &Wanted| {
                let half_us = u64::from(wanted.request.timeout_ms) * 500;
                wanted.since_us + half_us.min(node.options().election_timeout_us() / 2)
            };
            let round = Round {
                until_us: requests.iter().map(until_us).min().unwrap_or(0),
                requests,
                offer: None,
                asked: Vec::new(),
                terms: BTreeMap::new(),
                open: 1,
            };
            let number = self.queries_sent;
            self.rounds.insert(number, round);
            queries.push(self.query(node, number, OracleQuery::Offer { count }));
            queries.extend(self.ask_followers(node, number));
        }
        queries
    }

    /// The queries for the terms of the followers that a round needs and has not asked yet.
    fn ask_followers(&mut self, node: &dyn Node, number: u64) -> Vec<ServiceAction> {
        let Some(round) = self.rounds.get_mut(&number) else {
            return Vec::new();
        };
        let has_own = node.has_replica(CONTROLLER);
        // Of three voters, the leader and a replica on this store are a majority.
        let needs_only_own = has_own && self.followers.len() <= 2 && self.followers.contains(&node.id());
        let is_needed = |store: &StoreId| {
            if *store == node.id() {
                has_own
            } else {
                !needs_only_own && node.is_up(*store)
            }
        };
        let stores = self.followers.iter().copied().filter(is_needed);
        let stores = Vec::from_iter(stores.filter(|store| !round.asked.contains(store)));
        round.asked.extend(&stores);
        round.open += stores.len();
        let ask = |store| self.query(node, number, OracleQuery::Term(store));
        stores.into_iter().map(ask).collect()
    }

    fn query(&mut self, node: &dyn Node, round: u64, query: OracleQuery) -> ServiceAction {
        self.queries_sent += 1;
        self.asked.insert(
            self.queries_sent,
            (round, matches!(query, OracleQuery::Offer { .. })),
        );
        ServiceAction::Ask(OwnRequest {
            number: self.queries_sent,
            target: Target::Shard(CONTROLLER),
            body: ForwardBody::Read(Query::Oracle(query)),
            timeout_ms: (node.options().election_timeout_us() / 1000) as u32,
        })
    }

    /// Takes the outcome of a round's query, and answers the requests that are confirmed.
    fn answered(
        &mut self,
        node: &mut dyn Node,
        times: Times,
        query: u64,
        outcome: &ClientOutcome,
    ) -> Vec<ServiceAction> {
        let Some((number, is_offer)) = self.asked.remove(&query) else {
            return Vec::new();
        };
        let Some(round) = self.rounds.get_mut(&number) else {
            return Vec::new();
        };
        round.open -= 1;
        let answer = match outcome {
            ClientOutcome::Done(Answer::Bulk(encoded)) => OracleAnswer::decode(encoded).ok(),
            _ => None,
        };
        let mut actions = Vec::new();
        match (answer, outcome) {
            (Some(OracleAnswer::Term { replica, term }), _) => _ = round.terms.insert(replica, term),
            (
                Some(OracleAnswer::Offer {
                    first,
                    term,
                    followers,
                }),
                _,
            ) => {
                let (followers, stores) = followers.into_iter().unzip();
                round.offer = Some(Offer {
                    first,
                    term,
                    followers,
                });
                self.followers = stores;
                if round.confirmed().is_none() {
                    actions = self.ask_followers(node, number);
                }
            }
            (None, ClientOutcome::Done(Answer::Int(first))) => {
                round.offer = Some(Offer {
                    first: *first as u64,
                    term: Term(0),
                    followers: Vec::new(),
                });
            }
            (None, _) if is_offer => return self.give_up(times),
            (None, _) => {}
        }
        while let Some(round) = self.rounds.first_entry()
            && let Some(first) = round.get().confirmed()
        {
            // An offer that was requested again may have come after a later round's. A connection would see its
            // timestamps fall.
            if first < self.next {
                actions.extend(self.give_up(times));
                break;
            }
            self.next = first;
            node.counters().timestamp_rounds += 1;
            for wanted in round.remove().requests {
                actions.push(ServiceAction::Answer(
                    wanted.request.id,
                    Answer::Int(self.next as i64),
                ));
                self.next += u64::from(wanted.count);
                self.waiting -= 1;
            }
        }
        let is_hopeless = |round: &Round| round.open == 0 && round.confirmed().is_none();
        if self.rounds.get(&number).is_some_and(is_hopeless) {
            actions.extend(self.give_up(times));
        }
        actions
    }

    /// Sends all requests the ordinary way, in their order and with the time that they have left.
    fn give_up(&mut self, times: Times) -> Vec<ServiceAction> {
        let release = |Wanted {
                           mut request,
                           since_us,
                           ..
                       }| {
            let waited_ms = times.mono_us.saturating_sub(since_us).div_ceil(1000);
            let waited_ms = u32::try_from(waited_ms).unwrap_or(u32::MAX);
            request.timeout_ms = request.timeout_ms.saturating_sub(waited_ms);
            request.limit_ms = request.limit_ms.map(|ms| ms.saturating_sub(waited_ms));
            ServiceAction::Release(request)
        };
        self.take_all().into_iter().map(release).collect()
    }

    fn take_all(&mut self) -> Vec<Wanted> {
        // A forced recovery of the controller may set the timestamps back.
        (self.waiting, self.next) = (0, 0);
        let rounds = std::mem::take(&mut self.rounds).into_values();
        rounds
            .flat_map(|round| round.requests)
            .chain(self.new.drain(..))
            .collect()
    }
}
