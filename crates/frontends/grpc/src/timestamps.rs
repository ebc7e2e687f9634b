//! The timestamp oracle (PD's `Tso` stream). Requests that arrive together share one round trip to the controller.

use std::pin::pin;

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
use crate::session::Session;
use crate::timer::{Ending, Timer};

const COUNT_MAX: u32 = TIMESTAMPS_MAX / 4;
/// A round trip takes no more requests once it has this many timestamps.
const ROUND_MAX: u32 = 1024;
const PER_MILLISECOND: u64 = 1 << TIMESTAMP_COUNT_BITS;

pub(crate) async fn serve(session: &Session, mut inbox: Inbox, outbox: &mut Outbox) -> Result<(), Status> {
    outbox.open()?;
    while let Some(request) = inbox.next().await? {
        let map = session.node.map();
        let (mut counts, mut total, mut arrived) = (Vec::new(), 0, Some(request));
        while let Some(request) = arrived {
            let count = count(session, &map, request)?;
            counts.push(count);
            total += count;
            arrived = tokio::select! {
                biased;
                next = inbox.next(), if total < ROUND_MAX => next?,
                () = async {} => None,
            };
        }
        let (timer, round) = (Timer::start(session, "Tso"), Call::Timestamps(2 * total - 1));
        let first = outbox.unless_cancelled(pin!(session.number(round))).await?;
        timer.end(if first.is_ok() { Ending::Ok } else { Ending::Failed });
        let mut next = within_a_millisecond(first?, total);
        for count in counts {
            next += u64::from(count);
            let last = Timestamp {
                physical: ((next - 1) / PER_MILLISECOND) as i64,
                logical: ((next - 1) % PER_MILLISECOND) as i64,
            };
            let response = TsoResponse {
                header: header(&map),
                count,
                timestamp: Some(last),
            };
            outbox.send(encode(&response)).await?;
        }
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
    use super::*;

    #[test]
    fn a_batch_that_would_cross_a_millisecond_begins_with_the_next() {
        let border = 7 * PER_MILLISECOND;
        let firsts = [3, 2, 1, 0].map(|before| within_a_millisecond(border - before, 3));
        assert_eq!(firsts, [border - 3, border, border, border]);
    }
}
