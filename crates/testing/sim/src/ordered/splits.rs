//! A simulated client that splits the shards of TiKV's ordered key spaces, `txn` and `raw`, between the workload's
//! keys.

use quorate_client_core::Effect;
use quorate_proto::{Answer, ForwardBody, Manage};
use quorate_request::{Address, KeySpace};

use super::link::SimLink;
use crate::violation::Violation;

/// Makes five splits, unless the faults end first. The pauses start short and grow fourfold, so that most
/// transactions span shards. `Effect::Read` only means that the request may be retried.
pub(super) async fn operator(link: SimLink) -> Result<(), Violation> {
    let mut done = 0;
    while done < 5 && link.think(50_000 << (2 * done)).await {
        let space = if done % 3 == 1 {
            KeySpace::Raw
        } else {
            KeySpace::Txn
        };
        let split = Manage::SplitAt(Address::from_key(space, &link.any_key()));
        if link.ask(Effect::Read, &ForwardBody::Manage(split)).await == Ok(Answer::Ok) {
            done += 1;
            link.shared().counts.splits += 1;
        }
    }
    Ok(())
}
