//! Sends one transaction of `export --follow` to its target server, and learns whether all its commands have succeeded.
//!
//! Each transaction also replaces the *marker*, a key that says which state of the cluster the target holds, and deletes the
//! *guard* key (see `guard`). If the reply is lost, the marker's *receipt* says where the outcome can still be found.

use quorate_client::resp::Reply;

use super::marker::{Marker, Receipt, State};
use crate::audit::Sample;
use crate::export::changes::Transaction;
use crate::export::share::Share;
use crate::link::{Link, LinkError, text_of};
use crate::remote::checked_reply;
use crate::session::CommitAttempt;

/// Besides its changes, each transaction deletes the guard and writes the marker.
pub(super) const EXTRA_WRITES: u64 = 2;

/// How a transaction that has run has ended.
pub(super) enum Outcome {
    Whole,
    /// A command has failed with this error.
    Partial(String),
    Unknown,
}

/// Sets the marker, or removes it. `committed` is the last request under ONCE that has run. Returns `None` if a WATCH has
/// aborted the transaction.
pub(super) fn send(
    link: &mut Link,
    share: &Share,
    transaction: &Transaction,
    marker: Option<&Marker>,
    committed: &CommitAttempt,
) -> Result<Option<Outcome>, LinkError> {
    // After a SELECT that fails inside a transaction, the next commands would run in the wrong database. After a MULTI that
    // fails, they would run one by one. So both are checked before any write is sent.
    link.push(&[b"SELECT", transaction.highest_database.to_string().as_bytes()]);
    link.push(&[b"SELECT", b"0"]);
    link.push(&[b"MULTI"]);
    for command in [
        &format!("SELECT {}", transaction.highest_database),
        "SELECT",
        "MULTI",
    ] {
        checked_reply(link, command)?;
    }
    if let Some(marker) = marker.filter(|_| share.is_of_cluster()) {
        return send_script(link, share, transaction, marker);
    }
    let queued =
        |link: &mut Link, count| (0..count).try_for_each(|_| checked_reply(link, "a write").map(drop));
    link.push(&[b"DEL", share.guard.as_bytes()]);
    let mut unread = 1;
    for (number, (commands, count)) in transaction.pipelines().iter().enumerate() {
        if number > 0 {
            queued(link, std::mem::take(&mut unread))?;
        }
        link.push_encoded(commands);
        unread += count;
    }
    link.push(&[b"SELECT", b"0"]);
    match marker {
        Some(marker) => link.push(&[b"SET", share.marker.as_bytes(), &marker.json()]),
        None => link.push(&[b"DEL", share.marker.as_bytes()]),
    }
    match marker.and_then(|marker| marker.receipt.as_ref()) {
        Some(Receipt::Once(request)) => request.push_exec(link, committed),
        _ => link.push(&[b"EXEC"]),
    }
    queued(link, unread + 2)?;
    Ok(match checked_reply(link, "EXEC")? {
        Reply::Array(replies) => Some(outcome_of(replies)),
        _ => None,
    })
}

/// The script needs no receipt, because it writes its outcome into the marker.
fn send_script(
    link: &mut Link,
    share: &Share,
    transaction: &Transaction,
    marker: &Marker,
) -> Result<Option<Outcome>, LinkError> {
    let markers = [marker.state, State::Damaged].map(|state| {
        Marker {
            state,
            ..marker.clone()
        }
        .json()
    });
    let mut words = Vec::from(
        [
            "EVAL",
            include_str!("apply.lua"),
            "0",
            &share.guard,
            &share.marker,
        ]
        .map(str::as_bytes),
    );
    words.extend(markers.iter().map(Vec::as_slice));
    words.extend(transaction.pipelines().iter().map(|(commands, _)| &commands[..]));
    link.push(&words);
    link.push(&[b"EXEC"]);
    checked_reply(link, "EVAL")?;
    let Reply::Array(replies) = checked_reply(link, "EXEC")? else {
        return Ok(None);
    };
    match &replies[..] {
        [Reply::Nil] => Ok(Some(Outcome::Whole)),
        [why @ Reply::Bulk(_)] => Ok(Some(Outcome::Partial(text_of(why)))),
        [refusal] => Err(link.unexpected("EVAL", refusal)),
        _ => Err(link.unreadable()),
    }
}

/// The outcome of the transaction that has written this marker, for a caller that has not seen its reply.
pub(super) fn recover(link: &mut Link, share: &Share, marker: &Marker) -> Result<Outcome, LinkError> {
    let has_failed = match &marker.receipt {
        Some(Receipt::Once(request)) => {
            return Ok(request
                .replies(link, &share.guard)?
                .map_or(Outcome::Unknown, outcome_of));
        }
        Some(Receipt::CommandStats) => marker.audit.has_failures(&Sample::of_server(link)?),
        None => Some(marker.state == State::Damaged),
    };
    Ok(match has_failed {
        Some(true) => Outcome::Partial("its reply was lost; see INFO errorstats".to_owned()),
        Some(false) => Outcome::Whole,
        None => Outcome::Unknown,
    })
}

/// Watches and reads the marker of another process, and amends it by the outcome of its transaction.
pub(super) fn watch_settled(link: &mut Link, share: &Share) -> Result<Option<Marker>, LinkError> {
    let Some(mut marker) = Marker::watch(link, &share.marker)? else {
        return Ok(None);
    };
    match recover(link, share, &marker)? {
        Outcome::Whole => {}
        Outcome::Partial(_) => marker.state = State::Damaged,
        Outcome::Unknown => marker.is_unverified = true,
    }
    marker.receipt = None;
    Ok(Some(marker))
}

fn outcome_of(replies: Vec<Reply>) -> Outcome {
    let failure = |reply| match reply {
        Reply::Error(why) => Some(Outcome::Partial(why)),
        _ => None,
    };
    replies.into_iter().find_map(failure).unwrap_or(Outcome::Whole)
}
