//! Formats what `quorate debug` prints of a stopped node's data directory: the state of its shards, and their
//! log entries.

use std::collections::BTreeSet;

use quorate_model_redis::Stored;
use quorate_proto::{
    Command, ControlCommand, ExpireCondition, Expiry, MergeStep, OnDemand, Op, Run, SessionWrite,
    SetCondition, SetExpiry,
};
use quorate_raft::ReplicaId;
use quorate_store::inspect::{Content, LoggedEntry, ShardReport, StateReport};
use serde_json::{Value, json};

use super::control;
use crate::ctl::table::{self, Format, Line, cell, list, named};

/// The most bytes of a key or value that are shown.
const SHOWN_BYTES: usize = 64;

/// The applied index, or 0 if the shard is not in the engine.
pub(super) fn applied(report: &ShardReport) -> u64 {
    report.state.as_ref().map_or(0, |state| state.applied.index.0)
}

/// What is wrong with a shard, in words. Empty if nothing is.
fn remarks(report: &ShardReport) -> Vec<String> {
    let mut remarks = Vec::new();
    if report.state.is_none() {
        remarks.push("not in the engine".to_owned());
    }
    if let Some(term) = report.state.as_ref().and_then(|state| state.rebuilt_from) {
        remarks.push(format!("being rebuilt, may have lost votes up to term {term}"));
    }
    match &report.log {
        None => remarks.push("not in the log".to_owned()),
        Some(log) => {
            if log.quarantined {
                remarks.push("quarantined: its log was damaged".to_owned());
            }
            if let Some(replica) = log.tombstone {
                remarks.push(format!("replica {replica} was destroyed"));
            }
        }
    }
    remarks
}

/// The stores of these replicas. Operators know stores by their ids, and replicas hardly at all.
pub(super) fn stores(state: &StateReport, replicas: &[ReplicaId]) -> BTreeSet<u64> {
    let stores = replicas.iter().filter_map(|id| state.descriptor.store_of(*id));
    stores.map(|store| store.0).collect()
}

/// Its slots or keys. The controller's shard has none.
pub(super) fn range(state: &StateReport) -> Option<String> {
    let span = &state.descriptor.span;
    (!span.is_empty()).then(|| {
        if span.has_hash_slots() {
            format!("{}-{}", span.first_slot(), span.last_slot())
        } else {
            span.to_string()
        }
    })
}

/// A table of the shards.
pub(super) fn table(shards: &[ShardReport]) -> String {
    // The wide format, so that remarks are never truncated.
    table::text(&Vec::from_iter(shards.iter().map(line)), Format::Wide)
}

fn line(report: &ShardReport) -> Line {
    let (state, log) = (report.state.as_ref(), report.log.as_ref());
    let of_state = |of: &dyn Fn(&StateReport) -> String| cell(state.map(of));
    let range = |state: &StateReport| match range(state) {
        Some(range) => range,
        None if report.shard.0 == 0 => "controller".to_owned(),
        None => "-".to_owned(),
    };
    let entries = log.map(|log| match log.entries.first().zip(log.entries.last()) {
        Some((first, last)) => format!("{}-{}", first.index, last.index),
        None => "empty".to_owned(),
    });
    let mut remarks = remarks(report);
    if let Some(state) = state {
        let conf = &state.descriptor.conf_state;
        for (what, replicas) in [
            ("learners", &conf.learners),
            ("outgoing voters", &conf.voters_outgoing),
        ] {
            if !replicas.is_empty() {
                remarks.push(format!("{what} on {}", named("store", &stores(state, replicas))));
            }
        }
    }
    vec![
        ("shard", report.shard.to_string()),
        ("slots", of_state(&range)),
        (
            "voters",
            of_state(&|state| list(&stores(state, &state.descriptor.conf_state.voters))),
        ),
        ("applied", of_state(&|state| state.applied.index.to_string())),
        ("log", cell(entries)),
        ("term", cell(log.map(|log| log.hard_state.term))),
        (
            "version",
            of_state(&|state| state.descriptor.epoch.version.to_string()),
        ),
        (
            "conf-ver",
            of_state(&|state| state.descriptor.epoch.conf_ver.to_string()),
        ),
        ("replica", of_state(&|state| state.descriptor.replica.to_string())),
        ("remarks", remarks.join("; ")),
    ]
}

pub(super) fn shard_json(report: &ShardReport) -> Value {
    let ids = |ids: &[ReplicaId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    json!({
        "shard": report.shard.0,
        "state": report.state.as_ref().map(|state| {
            let descriptor = &state.descriptor;
            let conf = &descriptor.conf_state;
            json!({
                "replica": descriptor.replica.0,
                "start_slot": OnDemand::of(&descriptor.span).is_none().then(|| descriptor.span.slots().start),
                "end_slot": OnDemand::of(&descriptor.span).is_none().then(|| descriptor.span.slots().end),
                "keys": OnDemand::of(&descriptor.span).map(|_| descriptor.span.to_string()),
                "conf_ver": descriptor.epoch.conf_ver,
                "version": descriptor.epoch.version,
                "voters": ids(&conf.voters),
                "learners": ids(&conf.learners),
                "outgoing_voters": ids(&conf.voters_outgoing),
                "stores": descriptor.membership.members.iter()
                    .map(|(replica, store)| (replica.to_string(), json!(store.0)))
                    .collect::<serde_json::Map<_, _>>(),
                "applied": state.applied.index.0,
                "applied_term": state.applied.term.0,
                "time_ms": state.applied.stamp_ms,
            })
        }),
        "log": report.log.as_ref().map(|log| json!({
            "base": log.base.0.0,
            "base_term": log.base.1.0,
            "entries": log.entries.len(),
            "last": log.entries.last().map_or(log.base.0, |entry| entry.index).0,
            "term": log.hard_state.term.0,
            "vote": log.hard_state.vote.map(|replica| replica.0),
        })),
        "remarks": remarks(report),
    })
}

/// Shows an entry as the command of a Redis client.
fn content(entry: &LoggedEntry) -> String {
    match &entry.content {
        Content::Empty => "(a leader's first entry)".to_owned(),
        Content::Unreadable(why) => format!("(unreadable: {why})"),
        Content::ConfChange(change) => format!("(membership change: {})", control::conf_change(change)),
        Content::Command(command) => op(&command.op),
        Content::Commands(commands) => {
            let text = |command: &Command| match &command.session {
                Some(write) => format!("{} ({})", op(&command.op), session_text(write)),
                None => op(&command.op),
            };
            Vec::from_iter(commands.iter().map(text)).join("; ")
        }
    }
}

/// The field `content`, which for some entries has a form that programs may rely on.
fn content_json(entry: &LoggedEntry) -> String {
    match (&entry.content, stamp(entry).map(|command| &command.op)) {
        (Content::ConfChange(change), _) => format!("(membership change: {change:?})"),
        (
            _,
            Some(Op::Expire {
                key,
                expiry: at,
                condition,
            }),
        ) => format!("EXPIRE {} {} {condition:?}", shown(key), expiry(at)),
        // SetUsers is excluded because it contains password hashes.
        (_, Some(Op::Control(command))) if !matches!(**command, ControlCommand::SetUsers { .. }) => {
            format!("(controller: {command:?})")
        }
        _ => content(entry),
    }
}

fn stamp(entry: &LoggedEntry) -> Option<&Command> {
    match &entry.content {
        Content::Command(command) => Some(command),
        _ => None,
    }
}

fn time_ms(entry: &LoggedEntry) -> Option<u64> {
    match &entry.content {
        Content::Commands(commands) => commands.first().map(|command| command.stamp_ms),
        _ => stamp(entry).map(|command| command.stamp_ms),
    }
}

fn session_text(SessionWrite { session, .. }: &SessionWrite) -> String {
    format!(
        "session {:032x} seq {}.{}",
        session.client, session.seq, session.position
    )
}

pub(super) fn entry_line(entry: &LoggedEntry, applied: u64) -> String {
    let mut line = format!("{} term {}", entry.index, entry.term);
    if let Some(time_ms) = time_ms(entry) {
        line += &format!(" at {time_ms} ms");
    }
    if let Some(write) = stamp(entry).and_then(|command| command.session.as_ref()) {
        line += &format!(" {}", session_text(write));
    }
    line += ": ";
    line += &content(entry);
    if entry.index.0 > applied {
        line += "  (not applied)";
    }
    line
}

pub(super) fn entry_json(entry: &LoggedEntry, applied: u64) -> Value {
    let command = stamp(entry);
    json!({
        "index": entry.index.0,
        "term": entry.term.0,
        "applied": entry.index.0 <= applied,
        "time_ms": time_ms(entry),
        "session": command.and_then(|command| command.session.as_ref())
            .map(|SessionWrite { session, .. }| json!({
                "client": format!("{:032x}", session.client),
                "seq": session.seq,
                "position": session.position,
            })),
        "content": content_json(entry),
        "text": content(entry),
    })
}

pub(super) fn value_line(stored: &Stored) -> String {
    let deadline = stored
        .deadline_ms
        .map_or_else(String::new, |at| format!(", expires at {at} ms"));
    format!("{}{deadline}", shown(&stored.payload))
}

pub(super) fn value_json(stored: &Stored) -> Value {
    json!({
        "bytes": stored.payload.len(),
        "shown": shown(&stored.payload),
        "deadline_ms": stored.deadline_ms,
    })
}

/// Quotes and escapes bytes, and cuts them if there are many.
fn shown(bytes: &[u8]) -> String {
    let cut = &bytes[..bytes.len().min(SHOWN_BYTES)];
    let text = cut.escape_ascii();
    if cut.len() < bytes.len() {
        format!("\"{text}\"... ({} bytes)", bytes.len())
    } else {
        format!("\"{text}\"")
    }
}

fn expiry(of: &Expiry) -> String {
    match of {
        Expiry::In(ms) => format!("PX {ms}"),
        Expiry::At(ms) => format!("PXAT {ms}"),
    }
}

fn shown_run(run: &Run) -> String {
    let commands = run.commands.iter().map(|args| {
        let args: Vec<String> = args.iter().map(|arg| shown(arg)).collect();
        args.join(" ")
    });
    let commands = commands.collect::<Vec<_>>().join("; ");
    if run.is_transaction {
        format!("MULTI; {commands}; EXEC")
    } else {
        commands
    }
}

fn op(of: &Op) -> String {
    match of {
        Op::Set {
            key,
            value,
            expiry: deadline,
            condition,
            get,
        } => {
            let mut text = format!("SET {} {}", shown(key), shown(value));
            match condition {
                SetCondition::Always => {}
                SetCondition::IfAbsent => text += " NX",
                SetCondition::IfPresent => text += " XX",
            }
            match deadline {
                SetExpiry::Clear => {}
                SetExpiry::Keep => text += " KEEPTTL",
                SetExpiry::Set(at) => text += &format!(" {}", expiry(at)),
            }
            if *get {
                text += " GET";
            }
            text
        }
        Op::Append { key, value } => format!("APPEND {} {}", shown(key), shown(value)),
        Op::SetRange { key, offset, value } => format!("SETRANGE {} {offset} {}", shown(key), shown(value)),
        Op::Increment { key, delta } => format!("INCRBY {} {delta}", shown(key)),
        Op::IncrementFloat { key, delta } => format!("INCRBYFLOAT {} {delta}", shown(key)),
        Op::GetDelete { key } => format!("GETDEL {}", shown(key)),
        Op::GetExpire { key, expiry: None } => format!("GETEX {} PERSIST", shown(key)),
        Op::GetExpire {
            key,
            expiry: Some(at),
        } => format!("GETEX {} {}", shown(key), expiry(at)),
        Op::Delete { key } => format!("DEL {}", shown(key)),
        Op::Expire {
            key,
            expiry: at,
            condition,
        } => {
            let condition = match condition {
                ExpireCondition::Always => "",
                ExpireCondition::IfNone => " NX",
                ExpireCondition::IfSome => " XX",
                ExpireCondition::IfLater => " GT",
                ExpireCondition::IfEarlier => " LT",
                ExpireCondition::IfSomeEarlier => " XX LT",
            };
            match at {
                Expiry::In(ms) => format!("PEXPIRE {} {ms}{condition}", shown(key)),
                Expiry::At(ms) => format!("PEXPIREAT {} {ms}{condition}", shown(key)),
            }
        }
        Op::Persist { key } => format!("PERSIST {}", shown(key)),
        Op::SetAllIfAbsent { pairs } => {
            let pairs: Vec<String> = pairs
                .iter()
                .map(|(key, value)| format!("{} {}", shown(key), shown(value)))
                .collect();
            format!("MSETNX {}", pairs.join(" "))
        }
        Op::CompareAndSet {
            key,
            expected,
            value,
            expiry: deadline,
        } => {
            let deadline = match deadline {
                SetExpiry::Clear => String::new(),
                SetExpiry::Keep => " KEEPTTL".to_owned(),
                SetExpiry::Set(at) => format!(" {}", expiry(at)),
            };
            format!(
                "CAS {} {} {}{deadline}",
                shown(key),
                shown(expected),
                shown(value)
            )
        }
        Op::SettleAt(address) => format!("STATUS at {address}"),
        Op::Settle { key } => format!("STATUS {}", shown(key)),
        Op::Stage(stage) => format!("stage {} rows of {}", stage.changes.len(), stage.batch),
        Op::Prepare(prepare) => format!("prepare {} rows of {}", prepare.changes.len(), prepare.batch),
        Op::Sets { sets, .. } => {
            let sets: Vec<String> = sets.iter().map(|set| op(&set.to_op())).collect();
            sets.join("; ")
        }
        Op::Each(pairs) => Vec::from_iter(pairs.iter().map(|pair| op(&Op::of_each(pair)))).join("; "),
        Op::CrossShard(_) => "transaction".into(),
        Op::Decide(decide) => match &decide.commits {
            Some((batch, _)) => format!("decide {batch}"),
            None => format!("forget {} decisions", decide.forgets.len()),
        },
        Op::DecideAndPublish { decide, publications } => {
            format!(
                "{}, publish {}",
                op(&Op::Decide(decide.clone())),
                publications.len()
            )
        }
        Op::Overdue(store) => format!("(the receipts of store {store} are overdue)"),
        Op::Finish(finish) if finish.commits => format!("commit {}", finish.batch),
        Op::Finish(finish) => format!("abort {}", finish.batch),
        Op::Flush => "FLUSHALL".to_owned(),
        Op::ExpireSessions { clients } => {
            let clients: Vec<String> = clients.iter().map(|client| format!("{client:032x}")).collect();
            format!("(sessions are forgotten: {})", clients.join(" "))
        }
        Op::DropAnswers(answers) => {
            let ids = answers
                .iter()
                .map(|id| format!("{:032x}/{}/{}", id.client, id.seq, id.position));
            format!("(answers are dropped: {})", Vec::from_iter(ids).join(" "))
        }
        Op::Sweep { due } => {
            let keys: Vec<String> = due.iter().map(|(_, key)| shown(key)).collect();
            format!("(expired keys are removed: {})", keys.join(" "))
        }
        Op::Run(run) => shown_run(run),
        Op::RunIn(run_in) => format!("(database {}) {}", run_in.database, shown_run(&run_in.run)),
        Op::FlushDatabases => "(databases 1 to 15 are flushed)".to_owned(),
        Op::SweepDatabases { until_ms, .. } => {
            format!("(databases 1 to 15: what has expired by {until_ms} or is gone is removed)")
        }
        Op::BeginPacking => "(the packing of lists and streams begins)".to_owned(),
        Op::ConversionProgress { pass: 0, .. } => "(the conversion of large keys begins)".to_owned(),
        Op::ConversionProgress { pass, next: None } => {
            format!("(conversion of large keys: pass {pass} ends)")
        }
        Op::ConversionProgress { pass, .. } => format!("(conversion of large keys: pass {pass} goes on)"),
        Op::Convert { database, key } => format!("(database {database}: {} is converted)", shown(key)),
        Op::Load { slot, records } => {
            format!("(restore: {} bytes of keys from slot {slot} on)", records.len())
        }
        Op::Ran(ran) => format!(
            "(a script has changed {} rows and published {} messages)",
            ran.changes.len(),
            ran.publications.len()
        ),
        Op::IndexStep { .. } => "(search indexes are filled or removed)".to_owned(),
        Op::CountKeys => "(keys are counted)".to_owned(),
        Op::MoveDatabase { database, .. } => {
            format!("(database {database} is copied for a shard of its own)")
        }
        Op::Opaque(call) => format!(
            "call of kind {} at {}, {} bytes",
            call.kind,
            call.at,
            call.data.len()
        ),
        Op::Ordered(write) => format!(
            "(ordered keys: {}, {} keys, {} bytes)",
            write.name(),
            write.keys().count(),
            write.bytes()
        ),
        Op::ForgetSessions { .. } | Op::ForgetSessionsAt(_) => {
            "(restore: all sessions until now are forgotten)".to_owned()
        }
        Op::SweepElements { slot, generation } => {
            format!("(elements of collection {generation} of slot {slot} are removed)")
        }
        Op::Split(split) => {
            let replicas = split.replicas.iter();
            let replicas: Vec<String> = replicas.map(|(id, store)| format!("{id} on {store}")).collect();
            format!(
                "({} on become shard {}, replicas {})",
                match split.border.key_space() {
                    None => format!("slots from {}", split.border.slot()),
                    Some(_) => format!("keys from {}", split.border),
                },
                split.child,
                replicas.join(", ")
            )
        }
        Op::Merge(MergeStep::Freeze(merge)) => format!(
            "(frozen to merge shards {} and {} into shard {})",
            merge.left.shard, merge.right.shard, merge.merged
        ),
        Op::Merge(MergeStep::Commit(merged)) => format!("(the merge into shard {merged} happens)"),
        Op::Merge(MergeStep::Rollback(merged)) => format!("(the merge into shard {merged} is rolled back)"),
        Op::Merge(MergeStep::ReleaseStart) => "(the shard's first border becomes automatic)".to_owned(),
        Op::Merge(MergeStep::KeepStart) => "(the shard's first border counts as made by hand)".to_owned(),
        Op::Noop => "(time goes on)".to_owned(),
        Op::Control(command) => format!("(controller: {})", control::command(command)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_and_strange_bytes_are_cut_and_escaped() {
        assert_eq!(shown(b"plain"), r#""plain""#);
        assert_eq!(shown(b"a\"\x00\xff\n"), r#""a\"\x00\xff\n""#);
        let long = shown(&[b'x'; 65]);
        assert_eq!(long, format!("\"{}\"... (65 bytes)", "x".repeat(64)));
    }

    #[test]
    fn a_shared_entry_shows_each_write_with_its_session() {
        let session = quorate_proto::Session {
            client: 7,
            seq: 3,
            lowest: 2,
            position: 0,
        };
        let mut writer = quorate_proto::EntryWriter::default();
        writer.add(&Command::new(0, None, Op::Delete { key: "a".into() }));
        writer.add(&Command::new(
            0,
            Some(SessionWrite {
                session,
                fingerprint: 5,
            }),
            Op::Persist { key: "b".into() },
        ));
        let entry = LoggedEntry::new(&quorate_raft::Entry {
            index: quorate_raft::Index(4),
            term: quorate_raft::Term(2),
            payload: quorate_raft::Payload::Normal(writer.finish(9, 0)),
        });
        assert_eq!(
            entry_line(&entry, 4),
            format!(
                r#"4 term 2 at 9 ms: DEL "a"; PERSIST "b" (session {:032x} seq 3.0)"#,
                7
            )
        );
        assert!(entry.concerns(b"b") && !entry.concerns(b"c"));
    }

    #[test]
    fn writes_read_like_commands() {
        let key = || "k".into();
        let table = [
            (
                Op::Set {
                    key: key(),
                    value: "v".into(),
                    expiry: SetExpiry::Set(Expiry::At(5)),
                    condition: SetCondition::IfAbsent,
                    get: true,
                },
                r#"SET "k" "v" NX PXAT 5 GET"#,
            ),
            (
                Op::Increment {
                    key: key(),
                    delta: -2,
                },
                r#"INCRBY "k" -2"#,
            ),
            (
                Op::GetExpire {
                    key: key(),
                    expiry: None,
                },
                r#"GETEX "k" PERSIST"#,
            ),
            (
                Op::SetAllIfAbsent {
                    pairs: vec![(key(), "1".into()), ("l".into(), "2".into())],
                },
                r#"MSETNX "k" "1" "l" "2""#,
            ),
            (Op::Flush, "FLUSHALL"),
        ];
        for (write, text) in table {
            assert_eq!(op(&write), text);
        }
    }
}
