//! `ctl atomic`: shows or sets whether commands over several slots are atomic.

use std::collections::BTreeSet;

use serde_json::json;

use super::rows::{ask_all_stores, request, send};
use super::table::named;
use super::wait::Waiting;
use crate::cli::Failure;
use crate::kv::{Effect, Target, text_of};

const TIMEOUT_S: u64 = 30;

/// Prints the setting, after changing it if a state is given.
pub(super) fn run(target: &Target, state: Option<&str>, json: bool) -> Result<(), Failure> {
    let state = match state {
        None => text_of(&send(target, Effect::Read, &["ATOMIC"])?),
        Some(state) => {
            request(target, &["ATOMIC", state])?;
            await_stores(target, state)?;
            state.to_owned()
        }
    };
    if json {
        println!("{}", json!({ "atomic": state == "on" }));
    } else {
        println!("{state}");
    }
    Ok(())
}

fn await_stores(target: &Target, state: &str) -> Result<(), Failure> {
    let mut waiting = Waiting::up_to(TIMEOUT_S);
    loop {
        let said = ask_all_stores(target, "ATOMIC")?.into_iter();
        let behind: BTreeSet<u64> = said
            .filter_map(|(store, said)| (said != state).then_some(store))
            .collect();
        if behind.is_empty() {
            return Ok(());
        }
        let behind = named("store", &behind);
        waiting.tell(format!("waiting for {behind}"), None);
        if !waiting.goes_on() {
            return Err(Failure::new(format!(
                "the change is recorded, but has not reached {behind}; see `quorate ctl status`"
            )));
        }
    }
}
