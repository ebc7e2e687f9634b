//! The simulated clients that test cross-shard transactions, as async programs: writers, readers, an operator who
//! flushes and takes backups, and the final check of their history for strict serializability.
//!
//! All work on the current `KeySet`, a few keys in several slots. It is replaced now and then, so that each history
//! stays short. `think` sleeps, and returns false once the faults have ended.

use std::collections::BTreeMap;

use quorate_client_core::resp::Reply;
use quorate_model_redis::backup::is_index;
use quorate_proto::{Content, Record, decode_moment};

use super::client::Client;
use super::commands::{Command, DOCUMENTS, KEYS, KeySet, LISTS, text, words};
use super::draw::Draw;
use super::harness::Harness;
use super::serial::{self, Outcome};
use crate::violation::Violation;

/// Sends random commands: exactly once (ONCE), after WATCH, or in pipelines.
pub(super) async fn writer(harness: Harness) -> Result<(), Violation> {
    let mut client = Client::new(&harness);
    while harness.think(harness.plan.think_us_max).await {
        if let Some(old) = harness.change_keys() {
            // Deletes the collections of the old key set, whose long elements would make snapshots ever larger.
            let mut commands = Command::reads();
            commands.push(Command::Del((LISTS.start..DOCUMENTS.end).collect()));
            client.once(old, &Command::Multi(commands)).await?;
        }
        let set = harness.set();
        match harness.below(16) {
            0..4 => client.once(set, &harness.draw(Draw::any)).await?,
            4 | 5 => {
                let keys = harness.draw(|draw| draw.keys(0..KEYS));
                client
                    .watch(
                        set,
                        &keys[..1 + harness.below(2) as usize],
                        &Command::Multi(harness.draw(Draw::body)),
                    )
                    .await?;
            }
            6 => {
                _ = client
                    .pipeline(set, &[Draw::any; 3].map(|command| harness.draw(command)))
                    .await?
            }
            7 => {
                _ = client
                    .pipeline(
                        set,
                        &[Draw::single, Draw::any].map(|command| harness.draw(command)),
                    )
                    .await?
            }
            8 => {
                let commands = [Draw::script, Draw::read, Draw::single].map(|command| harness.draw(command));
                client.pipeline(set, &commands).await?;
            }
            9 => {
                let commands = [Draw::script, Draw::any, Draw::single, Draw::script];
                let commands = commands.map(|command| harness.draw(command));
                if harness.one_in(2) {
                    client.pipeline(set, &commands).await?;
                } else {
                    client.pipeline_once(set, &commands).await?;
                }
            }
            10 => _ = client.pipeline(set, &harness.draw(Draw::alternation)).await?,
            11 | 12 => _ = client.pipeline(set, &harness.draw(Draw::singles)).await?,
            _ => _ = client.pipeline(set, &[harness.draw(Draw::any)]).await?,
        }
    }
    Ok(())
}

/// Reads in quick succession, to fall between the steps of a two-phase commit.
pub(super) async fn reader(harness: Harness) -> Result<(), Violation> {
    let mut client = Client::new(&harness);
    while harness
        .think(if harness.one_in(3) {
            2 * harness.plan.think_us_max
        } else {
            100
        })
        .await
    {
        let reads = match harness.below(64) {
            // Enough that the server combines them into one request, if they go to several shards.
            0 => harness.draw(|draw| draw.single_reads(48)),
            1..8 => harness.draw(|draw| draw.single_reads(4)),
            8..22 => vec![harness.draw(Draw::read_only_script)],
            22..30 => vec![harness.draw(Draw::search)],
            _ => vec![harness.draw(Draw::read)],
        };
        client.pipeline(harness.set(), &reads).await?;
    }
    Ok(())
}

/// Writes documents, and searches them at once. Each key set gets an index, which is now and then dropped and made again.
pub(super) async fn indexer(harness: Harness) -> Result<(), Violation> {
    let (mut client, mut indexed) = (Client::new(&harness), None);
    while harness.think(harness.plan.think_us_max).await {
        let set = harness.set();
        if let Some(old) = indexed.take_if(|old| *old != set || harness.one_in(16)) {
            client.pipeline(old, &[Command::DropIndex]).await?;
        }
        let commands = [Draw::of_documents, Draw::search].map(|command| harness.draw(command));
        client
            .pipeline(set, &commands[..1 + harness.below(2) as usize])
            .await?;
        // Another try makes up for a flush.
        if (indexed.is_none() || harness.one_in(8)) && client.pipeline(set, &[Command::CreateIndex]).await? {
            indexed = Some(set);
        }
    }
    Ok(())
}

/// Takes backups, and flushes. A backup is recorded as one transaction that reads all keys, so it must be a
/// consistent snapshot.
pub(super) async fn operator(harness: Harness) -> Result<(), Violation> {
    let (mut client, mut may_flush) = (Client::new(&harness), true);
    while harness.think(1_000_000).await {
        let set = harness.set();
        if may_flush && harness.one_in(4) {
            // A flush with an unknown outcome burdens every later history, so stop after the first failure.
            may_flush = client.pipeline(set, &[Command::Flush]).await?;
            continue;
        }
        let reads = Command::Multi(Command::reads());
        let number = harness.begin(set, &reads);
        if let Some(mut values) = backup(&mut client).await {
            let absent = |key| {
                if key < LISTS.start {
                    Reply::Nil
                } else {
                    Reply::Array(Vec::new())
                }
            };
            let value = |key| values.remove(set.name(key).as_bytes()).unwrap_or(absent(key));
            let reply = Reply::Array(reads.keys().into_iter().map(value).collect());
            harness.end(number, Outcome::Done(harness.now_us(), Some(text(&reply))));
            harness.shared().counts.backups += 1;
        }
    }
    Ok(())
}

/// What a read of each key would reply after a restore.
async fn backup(client: &mut Client) -> Option<BTreeMap<Vec<u8>, Reply>> {
    let mut values = BTreeMap::new();
    for record in records(client).await? {
        let elements = match record.content {
            Content::String(value) => {
                values.insert(record.key.to_vec(), Reply::Bulk(value.to_vec()));
                continue;
            }
            Content::List(elements) => elements,
            Content::SortedSet(mut members) => {
                members.sort_by(|one, other| one.0.cmp(&other.0));
                members.into_iter().map(|(member, _)| member).collect()
            }
            Content::Hash(_) => continue,
            other => unreachable!("no client writes {other:?}"),
        };
        if let Reply::Array(all) = values
            .entry(record.key.to_vec())
            .or_insert(Reply::Array(Vec::new()))
        {
            all.extend(elements.iter().map(|element| Reply::Bulk(element.to_vec())));
        }
    }
    Some(values)
}

/// Reads a backup page by page, from one *view* (snapshot) of each shard. `None` if a fault interrupts it.
async fn records(client: &mut Client) -> Option<Vec<Record>> {
    let Reply::Array(views) = client.ask(words("quorate backup moment 0")).await? else {
        return None;
    };
    let mut records = Vec::new();
    for view in views {
        let Reply::Array(view) = view else { return None };
        let [Reply::Int(view), Reply::Bulk(moment), ..] = &view[..] else {
            return None;
        };
        let slot = decode_moment(&moment.clone().into()).ok()?.span.first_slot();
        for page in 0.. {
            match client
                .ask(words(&format!("quorate backup page {slot} {view} {page}")))
                .await?
            {
                Reply::Bulk(page) if is_index(&page) => {}
                Reply::Bulk(page) => records.extend(Record::decode_all(page.into()).flatten()),
                Reply::Simple(_) => break,
                _ => return None,
            }
        }
        client
            .ask(words(&format!("quorate backup close {slot} {view}")))
            .await;
    }
    Some(records)
}

/// Reads every key set, and checks its history.
pub(super) async fn last(harness: Harness) -> Result<(), Violation> {
    let mut client = Client::new(&harness);
    for number in 0..=harness.set().number {
        let set = KeySet {
            number,
            ..harness.set()
        };
        while !client.pipeline(set, &[Command::Multi(Command::reads())]).await? {}
        client.pipeline(set, &[Command::Search]).await?;
        let mut shared = harness.shared();
        let is_judged = serial::check(&shared.records, set)?;
        shared.counts.histories += 1;
        shared.counts.unjudged += u64::from(!is_judged);
    }
    Ok(())
}
