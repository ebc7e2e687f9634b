//! The texts of the error replies for requests that were refused or whose outcome is unknown. Client libraries match on
//! the first word, and Quorate's own client also on later ones.

use quorate_proto::UnknownReason;

use quorate_store::Refusal;

/// The error for a write that was certainly not applied.
#[must_use]
pub fn not_applied(refusal: Refusal) -> Vec<u8> {
    match refusal {
        Refusal::KeyTooLong | Refusal::SessionFromFuture | Refusal::OtherCommand => {
            return bad_request(refusal);
        }
        _ => {}
    }
    format!("NOTAPPLIED {refusal}; the write was not applied").into_bytes()
}

/// The error for a write that may or may not be applied, now or later.
#[must_use]
pub fn unknown(reason: UnknownReason) -> Vec<u8> {
    if reason == UnknownReason::Forgotten {
        return b"UNKNOWN the shard has forgotten the session or this seq of it; \
                 the write did not run now, it may or may not have run before"
            .to_vec();
    }
    format!(
        "UNKNOWN {}; the write may or may not have been applied",
        unknown_reason(reason)
    )
    .into_bytes()
}

/// The error for a read that was refused.
#[must_use]
pub fn not_read(refusal: Refusal) -> Vec<u8> {
    if matches!(refusal, Refusal::KeyTooLong | Refusal::SessionFromFuture) {
        bad_request(refusal)
    } else {
        unavailable(refusal)
    }
}

/// The error for a mistake of the client. Sending the command again does not help.
fn bad_request(refusal: Refusal) -> Vec<u8> {
    format!("ERR {refusal}").into_bytes()
}

/// The error for a read that got no answer.
#[must_use]
pub fn unavailable(reason: impl std::fmt::Display) -> Vec<u8> {
    format!("CLUSTERDOWN {reason}").into_bytes()
}

/// Says why an outcome is unknown.
#[must_use]
pub fn unknown_reason(reason: UnknownReason) -> &'static str {
    match reason {
        UnknownReason::Timeout => "no answer came within the deadline",
        UnknownReason::ConnectionLost => "the connection to the leader broke",
        UnknownReason::ShuttingDown => "the leader is shutting down",
        UnknownReason::LeaderChanged => "the leader changed, and the one before it did not answer",
        UnknownReason::NoLeader => {
            "contact with the shard's leader was lost, and no other one was found in time"
        }
        UnknownReason::Snapshot => "the outcome was lost to a snapshot",
        UnknownReason::Removed => "the replica that took it was removed",
        UnknownReason::ReplyDropped => {
            "its reply was dropped, because replies took more than clients_bytes_max"
        }
        _ => "the outcome was lost",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reply begins with the word for the outcome, and every reason has a text of its own.
    #[test]
    fn ps_10_every_unknown_outcome_says_so_and_why() {
        let texts: std::collections::BTreeSet<Vec<u8>> =
            UnknownReason::ALL.iter().map(|why| unknown(*why)).collect();
        assert_eq!(texts.len(), UnknownReason::ALL.len());
        for text in texts {
            let text = String::from_utf8(text).unwrap();
            assert!(
                text.starts_with("UNKNOWN ") && text.contains("may or may not have"),
                "{text}"
            );
            assert!(
                !text.contains("the outcome was lost;"),
                "a reason without words: {text}"
            );
        }
    }
}
