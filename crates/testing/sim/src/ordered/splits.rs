//! A client program that splits the ordered key spaces between the workload's keys.

use quorate_client_core::Effect;
use quorate_proto::{Answer, ForwardBody, Manage};
use quorate_request::{Address, KeySpace};

use super::line::Line;
use crate::violation::Violation;

/// Splits both key spaces, at first soon, so that most transactions span shards.
pub(super) async fn operator(line: Line) -> Result<(), Violation> {
    let mut done = 0;
    while done < 5 && line.think(50_000 << (2 * done)).await {
        let space = if done % 3 == 1 {
            KeySpace::Raw
        } else {
            KeySpace::Txn
        };
        let split = Manage::SplitAt(Address::from_key(space, &line.any_key()));
        if line.ask(Effect::Read, &ForwardBody::Manage(split)).await == Ok(Answer::Ok) {
            done += 1;
            line.shared().counts.splits += 1;
        }
    }
    Ok(())
}
