//! `ctl drain`, `undrain` and `remove`: set a store's *service* state, which says whether it may hold shards. It
//! is `active`, `draining` (its replicas move away) or `removed` (for good).

use clap::Args;
use quorate_proto::CommandError;
use serde_json::json;

use super::rows::{self, Fields as _, request};
use super::shortage::{self, Yes};
use super::store_name::StoreName;
use super::stores;
use super::table::{cell, size};
use super::wait::{Wait, Waiting, is_busy, is_interactive, retry_until_known};
use crate::cli::Failure;
use crate::kv::Target;

/// `ctl drain`
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "The replicas move to the other stores of the group, and the store gets no new ones. It continues \
                  to serve clients. `quorate ctl stores` shows how many shards it still holds. To replace a machine, add the new one \
                  first."
)]
pub(super) struct Drain {
    /// Id or address of the store
    store: StoreName,
    /// Show what would move and whether enough stores are left, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    yes: Yes,
}

/// `ctl remove`
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Run `quorate ctl drain` first. The command waits until the store holds no replicas. The store's id is \
                  never used again; with an empty data directory, the node can join as a new store."
)]
pub(super) struct Remove {
    /// Id or address of the store
    store: StoreName,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    yes: Yes,
}

pub(super) fn drain(target: &Target, args: &Drain, json: bool) -> Result<(), Failure> {
    let store = args.store.id(target)?;
    let warning = warning(target, store, "active");
    if args.dry_run {
        return print_dry_run(target, store, warning, json);
    }
    if let Some(warning) = warning {
        args.yes.confirm(&warning)?;
    }
    retry_until_known(|| change(target, "DRAIN", store))?;
    print_service(store, "draining", json);
    Ok(())
}

pub(super) fn undrain(target: &Target, store: u64, json: bool) -> Result<(), Failure> {
    retry_until_known(|| change(target, "UNDRAIN", store))?;
    print_service(store, "active", json);
    Ok(())
}

pub(super) fn remove(target: &Target, args: &Remove, json: bool) -> Result<(), Failure> {
    let store = args.store.id(target)?;
    if let Some(warning) = warning(target, store, "draining") {
        args.yes.confirm(&warning)?;
    }
    let remove = || change(target, "REMOVE", store);
    let mut waiting = Waiting::up_to(args.wait.seconds);
    let mut outcome = remove();
    while outcome.as_ref().is_err_and(is_busy) && waiting.goes_on() {
        match is_interactive()
            .then(|| stores::find(target, store).ok()?.number("shards"))
            .flatten()
        {
            Some(0) | None => waiting.tell(format!("store {store}: making sure that it is empty"), None),
            held => waiting.tell(format!("store {store}: moving its replicas away"), held),
        }
        outcome = remove();
    }
    drop(waiting);
    match outcome {
        // Even without --wait, a controller that was just elected gets its time.
        Err(failure) if is_busy(&failure) => retry_until_known(remove)?,
        outcome => outcome?,
    }
    print_service(store, "removed", json);
    if !json {
        println!("its process may be stopped now, and its directory erased");
    }
    Ok(())
}

/// Sends `QUORATE STORE VERB ID`. The controller's refusal of an unknown id names no store, so that is added.
fn change(target: &Target, verb: &str, store: u64) -> Result<(), Failure> {
    request(target, &["STORE", verb, &store.to_string()]).map_err(|mut failure| {
        if failure.message.contains(&CommandError::UnknownStore.to_string()) {
            failure.message += &format!("; store {store} never registered, see `ctl stores`");
        }
        failure
    })
}

/// The shortage that the cluster would have without this store. `None` if the store is not in state `is`: then the
/// command changes nothing, or is refused.
fn warning(target: &Target, store: u64, is: &str) -> Option<String> {
    (stores::find(target, store).ok()?.text("service") == is).then_some(())?;
    shortage::capacity(target)?.without(store)
}

fn print_dry_run(target: &Target, store: u64, warning: Option<String>, json: bool) -> Result<(), Failure> {
    let mut row = stores::find(target, store)?;
    if !json {
        rows::uncount_keyless(std::slice::from_mut(&mut row), &rows::shard_map(target));
    }
    let [service, shards, leads, bytes] =
        ["service", "shards", "leads", "bytes"].map(|name| row.get(name).cloned().unwrap_or_default());
    if json {
        println!(
            "{}",
            json!({
                "store": store, "service": service, "shards": shards, "leads": leads, "bytes": bytes, "warning": warning,
            })
        );
        return Ok(());
    }
    let data = cell(bytes.as_u64().map(size));
    println!("store {store} holds {shards} shards with {data}, and leads {leads} of them");
    if let Some(warning) = warning {
        println!("{warning}");
    }
    println!("nothing was changed");
    Ok(())
}

fn print_service(store: u64, service: &str, json: bool) {
    if json {
        println!("{}", json!({ "store": store, "service": service }));
    } else {
        println!("store {store}: {service}");
    }
}
