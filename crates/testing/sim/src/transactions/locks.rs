//! A client that sets an expiring key (an application's lock) in a cross-shard script, and polls until it expires. The
//! key must expire by the clock of its own shard's leader, whatever the clocks of the coordinator and the other shards
//! show (T5).
//!
//! Codes such as T5 name rules in `docs/internals/rules.md`.

use quorate_client_core::resp::Reply;
use quorate_model_redis::slot_of;

use super::client::Client;
use super::commands::{TAGS, Words, text};
use super::harness::{Action, Harness};
use super::leader_clock::LeaderClock;
use crate::violation::Violation;

const BY_ITS_LEADER: &str = "a key lives until its deadline by its leader's clock";

/// The second key has no deadline. It shows whether a flush or a delayed earlier attempt has replaced the lock.
const TAKE: &str = "redis.call('set', KEYS[1], 1, 'px', ARGV[1]) redis.call('set', KEYS[2], ARGV[2]) \
                    redis.call('exists', KEYS[3]) return redis.call('pexpiretime', KEYS[1])";
const LOOK: &str =
    "redis.call('exists', KEYS[3]) return {redis.call('exists', KEYS[1]), redis.call('get', KEYS[2])}";

async fn read_clock(harness: &Harness, key: &str) -> Option<LeaderClock> {
    let slot = slot_of(key.as_bytes());
    harness.wait(Action::ReadClock { slot }).await;
    harness.shared().leader_clock
}

pub(super) async fn lock_holder(harness: Harness) -> Result<(), Violation> {
    let (mut client, mut round) = (Client::new(&harness), 0);
    while harness.think(150_000).await {
        round += 1;
        let tag = harness.set().first_tag + harness.below(TAGS as u64) as usize;
        let keys = [
            format!("{{{tag}}}lock"),
            format!("{{{tag}}}owner"),
            format!("{{{}}}lock", tag + 1),
        ];
        let life_ms = 30 + harness.below(150).cast_signed();
        let eval = |script: &str| -> Words {
            let arguments = [life_ms.to_string(), round.to_string()];
            [&["eval".into(), script.into(), "3".into()][..], &keys, &arguments].concat()
        };
        let before = read_clock(&harness, &keys[0]).await;
        let (Some(before), Some(Reply::Int(deadline_ms))) = (before, client.ask(eval(TAKE)).await) else {
            continue;
        };
        // A lower bound for the timestamp of the last transaction.
        let (mut reached_ms, mut is_gone) = (deadline_ms - life_ms, false);
        while let Some(now) = read_clock(&harness, &keys[0]).await
            && let Some(latest_ms) = now.latest_ms_since(before)
        {
            if reached_ms > latest_ms {
                let what = if is_gone { "is gone" } else { "was just taken" };
                let detail = format!(
                    "{} for {life_ms} ms until {deadline_ms} {what} at {now:?}",
                    keys[0]
                );
                return Violation::err(BY_ITS_LEADER, detail);
            }
            harness.shared().counts.locks_expired += u64::from(is_gone);
            if is_gone || !harness.think(80_000).await {
                break;
            }
            match client.ask(eval(LOOK)).await.as_ref().map(text) {
                Some(seen) if seen == format!("[1 {round}]") => {}
                Some(seen) if seen == format!("[0 {round}]") => (reached_ms, is_gone) = (deadline_ms, true),
                _ => break,
            }
        }
    }
    Ok(())
}
