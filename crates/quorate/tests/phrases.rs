//! Released clients and tools recognize some errors by their text, so a node's errors must keep these
//! phrases.

use quorate_api::error_replies::{not_applied, not_read, unknown};
use quorate_proto::UnknownReason;
use quorate_storage::ShardId;
use quorate_store::Refusal;
use quorate_text::phrases::*;

#[test]
fn errors_keep_their_frozen_phrases() {
    let no_majority = Refusal::NoMajority { reachable: 1, of: 3 };
    for (error, start) in [
        (unknown(UnknownReason::Forgotten), SESSION_FORGOTTEN),
        (not_applied(Refusal::SessionFromFuture), SESSION_FROM_FUTURE),
        (not_applied(Refusal::OtherCommand), OTHER_COMMAND),
        (not_applied(no_majority), &format!("NOTAPPLIED {NO_MAJORITY}")),
        (not_read(no_majority), &format!("CLUSTERDOWN {NO_MAJORITY}")),
        (
            not_read(Refusal::NoLeader(ShardId(1))),
            &format!("CLUSTERDOWN{NO_LEADER}"),
        ),
    ] {
        assert!(error.starts_with(start.as_bytes()), "{}", error.escape_ascii());
    }
    let settled = String::from_utf8(not_applied(Refusal::NeverRuns)).unwrap();
    assert!(
        settled.starts_with("NOTAPPLIED ") && settled.contains(NEVER_RUNS),
        "{settled}"
    );
}
