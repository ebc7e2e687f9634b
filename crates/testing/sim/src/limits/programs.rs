//! The clients of the simulator's workload for size limits, as async programs. They store elements whose sizes lie around
//! the limits, or ask for very long replies, and check the properties that the constants below name. Each goes on until the
//! faults have ended, and then makes one more iteration.

use bytes::Bytes;
use quorate_client_core::resp::Reply;
use quorate_model_redis::backup::DryRun;
use quorate_model_redis::{backup, slot_of};
use quorate_proto::{Record, limits};

use super::client::{Client, Lost, words};
use super::element::{self, Element, Kind};
use crate::violation::Violation;

const ACCEPTED: &str = "what is within the limits is accepted";
pub(super) const UNCHANGED: &str = "a write that a limit refuses changes nothing";
const READ_BACK: &str = "what is stored can be read back";
const BACKED_UP: &str = "what is stored can be backed up";
const RESTORED: &str = "what is backed up can be restored";
const REMOVED: &str = "what is stored can be popped";
const SESSION_LASTS: &str = "an oversized reply ends no other session";
const RUNS_ONCE: &str = "a write whose answer was dropped does not run again";

pub(super) const THINK_US_MAX: u64 = 100_000;

/// Counts its calls in `KEYS[1]`, and replies with `ARGV[1]` times 256 bytes.
const LONG_REPLY: &str = "
redis.call('INCR', KEYS[1])
local part = string.rep('r', 256)
return string.rep(part, ARGV[1])";

/// Takes one element after the other through its life.
pub(super) async fn store_elements(mut client: Client, number: usize) -> Result<(), Violation> {
    for round in 0.. {
        let is_last = !client.harness.think(THINK_US_MAX).await;
        let element = Element::draw(&client.harness, format!("element {number}/{round}"));
        client.reconnect();
        if element.kind == Kind::Raw {
            store_raw(&mut client, &element).await?;
            client.repeat(&[words!["RAW", "DEL", element.key()]]).await;
        } else {
            match store_and_copy(&mut client, &element).await {
                Ok(()) | Err(Ended::Lost) => {}
                Err(Ended::Violation(violation)) => return Err(violation),
            }
            client.repeat(&[words!["DEL", element.key()]]).await;
        }
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Why the checks of an element have ended early.
pub(super) enum Ended {
    /// The outcome of a write is unknown, so nothing more can be said of its key.
    Lost,
    Violation(Violation),
}

impl From<Lost> for Ended {
    fn from(_: Lost) -> Self {
        Self::Lost
    }
}

impl From<Violation> for Ended {
    fn from(violation: Violation) -> Self {
        Self::Violation(violation)
    }
}

fn expect(holds: bool, property: &'static str, element: &Element, reply: &Reply) -> Result<(), Violation> {
    if holds {
        return Ok(());
    }
    let reply = String::from_iter(format!("{reply:?}").chars().take(200));
    Violation::err(property, format!("{element:?} gets {reply}"))
}

/// Whether a write, or one in a transaction, has failed.
pub(super) fn is_refusal(reply: &Reply) -> bool {
    match reply {
        Reply::Array(replies) => replies.iter().any(is_refusal),
        reply => matches!(reply, Reply::Error(_)),
    }
}

async fn store_and_copy(client: &mut Client, element: &Element) -> Result<(), Ended> {
    let reply = client.write(element.store()).await?;
    if is_refusal(&reply) {
        expect(!element.is_within_limits(), ACCEPTED, element, &reply)?;
        let exists = client.repeat(&[words!["EXISTS", element.key()]]).await;
        expect(exists == Reply::Int(0), UNCHANGED, element, &exists)?;
        client.counts().refused += 1;
        return Ok(());
    }
    read_back(client, element, READ_BACK).await?;
    client.counts().stored += 1;

    let records = back_up(client, element).await?;
    client.write(vec![words!["DEL", element.key()]]).await?;
    for record in &records {
        let reply = client.write(vec![element::load(record)]).await?;
        expect(reply == Reply::Int(1), RESTORED, element, &reply)?;
    }
    read_back(client, element, RESTORED).await?;
    client.counts().restored += 1;

    if let Some(pop) = element.pop(&client.harness) {
        let reply = client.write(vec![pop]).await?;
        expect(element.is_in(&reply), REMOVED, element, &reply)?;
        client.counts().popped += 1;
    }
    Ok(())
}

/// A put can be repeated, so it needs no session.
async fn store_raw(client: &mut Client, element: &Element) -> Result<(), Violation> {
    let reply = client.repeat(&element.store()).await;
    if is_refusal(&reply) {
        client.counts().refused += 1;
        return expect(!element.is_within_limits(), ACCEPTED, element, &reply);
    }
    client.counts().stored += 1;
    read_back(client, element, READ_BACK).await
}

/// Reads the element through any node.
async fn read_back(client: &mut Client, element: &Element, property: &'static str) -> Result<(), Violation> {
    let Some(read) = element.read() else { return Ok(()) };
    client.reconnect();
    let reply = client.repeat(&[read]).await;
    expect(element.is_in(&reply), property, element, &reply)
}

/// Reads a backup from the element's slot on, checks its pages as `backup verify` does, and returns the element's records.
async fn back_up(client: &mut Client, element: &Element) -> Result<Vec<Record>, Violation> {
    let key = element.key();
    let slot = slot_of(key.as_bytes()).to_string();
    let refused = |why: String| Violation::new(BACKED_UP, format!("{element:?}: {why}"));
    loop {
        let opened = client.repeat(&[words!["QUORATE", "BACKUP", "OPEN", slot]]).await;
        let first = if let Reply::Array(items) = &opened {
            items.first()
        } else {
            None
        };
        let Some(Reply::Int(view)) = first else {
            return Err(refused(format!("{opened:?}")));
        };
        let view = view.to_string();
        let (mut dry_run, mut found) = (
            DryRun::new().map_err(Violation::unreadable)?,
            Vec::<Record>::new(),
        );
        for number in 0u64.. {
            let page = words!["QUORATE", "BACKUP", "PAGE", slot, view, number.to_string()];
            let page = match client.attempt(&[page]).await {
                Some(Reply::Bulk(page)) => Bytes::from(page),
                // The view is lost with its leader.
                None | Some(Reply::Nil) => break,
                Some(other) => return Err(refused(format!("it ends with {other:?}"))),
            };
            let checked = backup::decode(&page).and_then(|records| {
                records.iter().try_for_each(|record| dry_run.check(record))?;
                found.extend(records.into_iter().filter(|record| record.key == key));
                Ok(())
            });
            checked.map_err(refused)?;
            if found.last().is_some_and(|record| record.is_last) {
                break;
            }
        }
        client
            .attempt(&[words!["QUORATE", "BACKUP", "CLOSE", slot, view]])
            .await;
        if found.last().is_some_and(|record| record.is_last) {
            return Ok(found);
        }
    }
}

/// The key with this name in the slot that gets the long replies.
fn beside_long_replies(name: &str) -> String {
    format!("{{long replies}} {name}")
}

/// Uses one session with short answers for the whole run, and retries each write after a pause.
pub(super) async fn keep_session(mut client: Client) -> Result<(), Violation> {
    loop {
        let increment = client
            .under_once(vec![words!["INCR", beside_long_replies("bystander")]])
            .await;
        let first = client.resend(&increment).await;
        let is_last = !client.harness.think(3 * THINK_US_MAX).await;
        let again = client.resend(&increment).await;
        match (&first, &again) {
            (Err(Lost::FromFuture), _) | (_, Err(Lost::FromFuture)) => {}
            (Ok(Reply::Int(one)), Ok(Reply::Int(other))) if one == other => client.counts().retried += 1,
            _ => {
                return Violation::err(
                    SESSION_LASTS,
                    format!("a write gets {first:?}, and its retry {again:?}"),
                );
            }
        }
        if is_last {
            return Ok(());
        }
    }
}

/// Runs scripts whose replies are longer than the session table may be, in turn under a session of its own and under that of
/// the node that forwards them.
pub(super) async fn ask_for_long_replies(mut client: Client) -> Result<(), Violation> {
    let parts = (limits::current().effects / 8 * 7 / 256).to_string();
    for round in 0.. {
        let is_last = !client.harness.think(3 * THINK_US_MAX).await;
        client.reconnect();
        let counter = beside_long_replies(&round.to_string());
        let script = vec![words!["EVAL", LONG_REPLY, "1", counter, parts]];
        // A short run has only a few rounds, so the first is one that may find its answer dropped.
        let reply = if round % 2 == 1 {
            client.attempt(&script).await
        } else {
            let script = client.under_once(script).await;
            let first = client.resend(&script).await;
            client.harness.think(3 * THINK_US_MAX).await;
            let again = client.resend(&script).await;
            client.counts().dropped_answers += u64::from(again == Err(Lost::Forgotten));
            let calls = client.repeat(&[words!["GET", counter]]).await;
            if calls != Reply::Nil && calls != Reply::Bulk(b"1".to_vec()) {
                return Violation::err(RUNS_ONCE, format!("the script has counted {calls:?}"));
            }
            first.ok()
        };
        match reply {
            Some(Reply::Error(why)) => return Violation::err(ACCEPTED, format!("a long reply: {why}")),
            Some(_) => client.counts().long_replies += 1,
            None => {}
        }
        if is_last {
            break;
        }
    }
    Ok(())
}
