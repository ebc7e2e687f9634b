//! The timestamp oracle: the `Tso` stream of TiKV's placement driver (PD). Timestamps come from the *controller*, the
//! Raft group that manages the cluster. Requests that arrive together share one round trip to it (a *round*). Later ones
//! do not wait for that: a stream has several rounds under way, and answers them in order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_api::ordered::Call;
use quorate_proto::{TIMESTAMP_COUNT_BITS, TIMESTAMPS_MAX};
use tonic::Status;

use crate::codec::encode;
use crate::fields::decode;
use crate::inbox::Inbox;
use crate::map::Map;
use crate::messages::pdpb::{Timestamp, TsoRequest, TsoResponse};
use crate::outbox::Outbox;
use crate::scheduler::{check_cluster, header};
use crate::session::{Pending, Session};
use crate::timer::{Ending, Timer};

/// The most timestamps that one request may ask for.
const COUNT_MAX: u32 = TIMESTAMPS_MAX / 4;
/// A round trip takes no more requests once it has this many timestamps.
const ROUND_MAX: u32 = 1024;
/// A stream begins no further round while it has this many under way, or this many timestamps. With a full last round,
/// all of them still fit into one.
const ROUNDS_MAX: usize = 16;
const UNDER_WAY_MAX: u32 = 16 * ROUND_MAX;
const _: () = assert!(2 * (UNDER_WAY_MAX + ROUND_MAX + COUNT_MAX) <= TIMESTAMPS_MAX);
const PER_MILLISECOND: u64 = 1 << TIMESTAMP_COUNT_BITS;

/// Requests of a stream that share a round trip.
struct Round<'a> {
    counts: Vec<u32>,
    /// Yields the first of `2 * total - 1` timestamps, where `total` is the sum of `counts`. See `within_a_millisecond`.
    first: Pending<'a, Result<u64, Status>>,
    /// What `first` has yielded.
    outcome: Option<Result<u64, Status>>,
}

/// The rounds of a stream that are under way, oldest first.
struct Pipeline<'a> {
    fetch: &'a (dyn Fn(u32) -> Pending<'a, Result<u64, Status>> + Sync),
    rounds: VecDeque<Round<'a>>,
    /// The lowest timestamp that the next response may have.
    next: u64,
}

impl Pipeline<'_> {
    fn begin(&mut self, counts: Vec<u32>) {
        self.rounds.push_back(Round {
            first: (self.fetch)(2 * counts.iter().sum::<u32>() - 1),
            counts,
            outcome: None,
        });
    }

    fn has_room(&self) -> bool {
        let counts = self.rounds.iter().flat_map(|round| &round.counts);
        self.rounds.len() < ROUNDS_MAX && counts.sum::<u32>() < UNDER_WAY_MAX
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        for round in self.rounds.iter_mut().filter(|round| round.outcome.is_none()) {
            if let Poll::Ready(outcome) = round.first.as_mut().poll(context) {
                round.outcome = Some(outcome);
            }
        }
    }

    /// Drives all rounds, and yields the oldest one's counts and its first timestamp.
    fn poll_oldest(&mut self, context: &mut Context<'_>) -> Poll<Result<(Vec<u32>, u64), Status>> {
        loop {
            self.drive(context);
            let Some(first) = self.rounds.front_mut().and_then(|round| round.outcome.take()) else {
                return Poll::Pending;
            };
            let mut counts = Vec::from_iter(self.rounds.drain(..1).flat_map(|round| round.counts));
            let total = counts.iter().sum();
            let first = within_a_millisecond(first?, total);
            if first >= self.next {
                self.next = first + u64::from(total);
                return Poll::Ready(Ok((counts, first)));
            }
            // The round has overtaken an earlier one, and the Go client stops if a stream's timestamps fall. The later
            // rounds are fetched again with it, or each would be below its repeated predecessor.
            counts.extend(self.rounds.drain(..).flat_map(|round| round.counts));
            // The new round begins after the earlier ones have ended, so only a forced recovery can put it below them.
            self.next = 0;
            self.begin(counts);
        }
    }
}

pub(crate) async fn serve(session: &Session, mut inbox: Inbox, outbox: &mut Outbox) -> Result<(), Status> {
    outbox.open()?;
    let _counted = session.budget.pd_clients().count_stream();
    let fetch = |count| -> Pending<'_, _> {
        Box::pin(async move {
            let timer = Timer::start(session, "Tso");
            let first = session.number(Call::Timestamps(count)).await;
            timer.end(if first.is_ok() { Ending::Ok } else { Ending::Failed });
            first
        })
    };
    let mut pipeline = Pipeline {
        fetch: &fetch,
        rounds: VecDeque::new(),
        next: 0,
    };
    // Set after the last request. The earlier ones are answered first, even if that one was invalid.
    let mut end = None;
    while end.is_none() || !pipeline.rounds.is_empty() {
        let has_room = end.is_none() && pipeline.has_room();
        tokio::select! {
            biased;
            oldest = poll_fn(|context| pipeline.poll_oldest(context)) => {
                let map = session.node.map();
                let mut responding = pin!(respond(&map, outbox, oldest?));
                // A round holds one of the node's permits for calls until it is polled to its end. A client that does not
                // read its responses must not keep those.
                poll_fn(|context| {
                    pipeline.drive(context);
                    responding.as_mut().poll(context)
                })
                .await?;
            }
            request = inbox.next(), if has_room => {
                let mut counts = Vec::new();
                end = gather(session, &mut inbox, request, &mut counts).await;
                if !counts.is_empty() {
                    pipeline.begin(counts);
                }
            }
            status = outbox.cancelled() => return Err(status),
        }
    }
    end.unwrap_or(Ok(()))
}

/// Adds the counts of a request, and of those that have arrived with it. Returns how the stream ends, if it does.
async fn gather(
    session: &Session,
    inbox: &mut Inbox,
    mut arrived: Result<Option<Bytes>, Status>,
    counts: &mut Vec<u32>,
) -> Option<Result<(), Status>> {
    let (map, mut total) = (session.node.map(), 0);
    loop {
        match arrived.transpose().map(|request| count(session, &map, request?)) {
            None => return Some(Ok(())),
            Some(Err(status)) => return Some(Err(status)),
            Some(Ok(count)) => {
                counts.push(count);
                total += count;
            }
        }
        arrived = tokio::select! {
            biased;
            next = inbox.next(), if total < ROUND_MAX => next,
            () = async {} => return None,
        };
    }
}

async fn respond(map: &Map, outbox: &mut Outbox, (counts, mut next): (Vec<u32>, u64)) -> Result<(), Status> {
    for count in counts {
        next += u64::from(count);
        let last = Timestamp {
            physical: ((next - 1) / PER_MILLISECOND) as i64,
            logical: ((next - 1) % PER_MILLISECOND) as i64,
        };
        let response = TsoResponse {
            header: header(map),
            count,
            timestamp: Some(last),
        };
        outbox.send(encode(&response)).await?;
    }
    Ok(())
}

fn count(session: &Session, map: &Map, request: Bytes) -> Result<u32, Status> {
    let request: TsoRequest = decode(session, request)?;
    check_cluster(map, request.header)?;
    if !(1..=COUNT_MAX).contains(&request.count) {
        return Err(Status::invalid_argument(format!(
            "count must be 1 to {COUNT_MAX}"
        )));
    }
    Ok(request.count)
}

/// Given `2 * count - 1` timestamps starting at `first`, returns the start of `count` consecutive ones with the same
/// physical part. Clients count back from the last timestamp in the logical part only.
fn within_a_millisecond(first: u64, count: u32) -> u64 {
    first.max((first + u64::from(count) - 1) / PER_MILLISECOND * PER_MILLISECOND)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::task::Waker;

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn rounds_overlap_and_are_answered_in_order_with_rising_timestamps() {
        let asked = Mutex::new(VecDeque::new());
        let fetch = |count| -> Pending<'_, _> {
            let (answer, answered) = oneshot::channel();
            asked.lock().unwrap().push_back((count, answer));
            Box::pin(async move { Ok(answered.await.unwrap()) })
        };
        let answer = |nth, first| {
            let (count, answer) = asked.lock().unwrap().remove(nth).unwrap();
            _ = answer.send(first);
            count
        };
        let mut pipeline = Pipeline {
            fetch: &fetch,
            rounds: VecDeque::new(),
            next: 0,
        };
        (1..=4).for_each(|count| pipeline.begin(vec![count]));
        let mut oldest = || {
            pipeline
                .poll_oldest(&mut Context::from_waker(Waker::noop()))
                .map(Result::unwrap)
        };
        answer(1, 30);
        assert_eq!(oldest(), Poll::Pending);
        answer(0, 20);
        assert_eq!(
            [oldest(), oldest()],
            [(vec![1], 20), (vec![2], 30)].map(Poll::Ready)
        );
        answer(0, 10);
        assert_eq!(oldest(), Poll::Pending);
        assert_eq!(answer(1, 40), 2 * (3 + 4) - 1);
        assert_eq!(oldest(), Poll::Ready((vec![3, 4], 40)));
    }

    #[test]
    fn a_batch_that_would_cross_a_millisecond_begins_with_the_next() {
        let border = 7 * PER_MILLISECOND;
        let firsts = [3, 2, 1, 0].map(|before| within_a_millisecond(border - before, 3));
        assert_eq!(firsts, [border - 3, border, border, border]);
    }
}
