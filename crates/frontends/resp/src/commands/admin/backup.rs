//! QUORATE BACKUP, RESTORE and USERS: the steps that `quorate backup` and `quorate restore` send.
//!
//! A backup opens a view (a consistent snapshot) of each shard and reads it page by page. A step that names a
//! slot goes to the shard of that slot. A restore makes each shard FORGET its exactly-once sessions, and
//! LOADs the keys. A *dedicated* shard has one of the databases 1 to 15 alone, and a *store* is a node.

use quorate_acl::{Change, Existing, Login, Restored};
use quorate_api::arguments;
use quorate_api::etcd::TOO_EARLY;
use quorate_model_redis::request::{Internal, Work};
use quorate_proto::{BackupQuery, BackupStep, CopyReport, ForwardBody, Op, Query, Unsplittable};
use quorate_request::SLOTS;
use quorate_store::RouteMode;

use super::{archive, shards};
use crate::commands::scripts::functions;
use crate::commands::{integer, once, permissions, table};
use crate::connection::auth::Success;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const BACKUP_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE BACKUP MOMENT 0, OPEN <slot>, PAGE <slot> <view> <page>, KEEP <slot> <view>, \
     CLOSE <slot> <view>, FUNCTIONS <slot>, COORDINATOR 0 or DONE 0",
);
const RESTORE_USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE RESTORE FORGET <slot>, LOAD <slot> <records> [<records> ...] or FUNCTIONS <slot> <dump> [REPLACE]",
);

/// `QUORATE BACKUP MOMENT 0`, `OPEN slot`, `PAGE slot view page`, `KEEP slot view`, `CLOSE slot view`, `FUNCTIONS
/// slot`, `DONE 0`.
///
/// `DATABASE n` may follow, to address that database's dedicated shard, and then `STORE id`, the store that has the
/// view.
pub(crate) fn backup(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (word, slot) = step_and_slot(args, BACKUP_USAGE)?;
    let view = || integer(args.get(4));
    let mut count = args.len();
    let view_store = last_option(args, &mut count, "store")
        .map(arguments::store)
        .transpose()?;
    let dedicated_slot = last_option(args, &mut count, "database")
        .map(slot_of_database)
        .transpose()?;
    let step = match (word.as_slice(), count) {
        (b"moment", 4) => {
            ctx.audit(args);
            let dedicated = ctx.node.dedicated_databases();
            let databases = dedicated.map(|(database, _)| database).collect();
            return ctx.submit(Work::Snapshot { view: 0, databases }, Shape::Plain);
        }
        (b"done", 4) => {
            ctx.audit(args);
            return archive::report(ctx, CopyReport::BackedUp);
        }
        (b"coordinator", 4) => {
            let span = Unsplittable::Coordinator.span();
            let is_known = ctx.node.regions.iter().any(|route| route.span == span);
            ctx.reply(|writer| writer.int(is_known.into()));
            return Ok(());
        }
        (b"open", 4) => {
            ctx.audit(args);
            BackupStep::Open
        }
        (b"page", 6) => BackupStep::Page {
            view: view()?,
            page: u64::try_from(integer(args.get(5))?).map_err(|_| BACKUP_USAGE)?,
        },
        (b"keep", 5) => BackupStep::Keep { view: view()? },
        (b"close", 5) => BackupStep::Close { view: view()? },
        (b"functions", 4) => {
            let command = functions::prepare_for_libraries(ctx, Internal::ShowLibraries, ["dump".into()]);
            return functions::run_with_libraries(ctx, Work::Single(command), Shape::Plain);
        }
        _ => return Err(BACKUP_USAGE),
    };
    // A view stays on its store when the shard's leader changes.
    let is_up = |store: &_| ctx.node.store_info(*store).is_some_and(|info| info.up);
    if let Some(view_store) = view_store.filter(is_up)
        && view_store != ctx.node.store
        && ctx.routing().mode == RouteMode::Redirect
    {
        return ctx.reply_error(&ctx.node.moved_error(slot, view_store, false));
    }
    let slot = dedicated_slot.unwrap_or(slot);
    let query = Query::Backup(BackupQuery { slot, step });
    let mut request = Part::to_slot(slot, ForwardBody::Read(query));
    if view_store.is_some() || dedicated_slot.is_some() {
        request = request.forwarded();
    }
    ctx.send(request, Shape::Plain);
    Ok(())
}

/// Takes an option with its value off the end of the first `count` arguments.
fn last_option<'a>(args: &'a Args, count: &mut usize, name: &str) -> Option<&'a [u8]> {
    let is_given = *count >= 6 && args.is(*count - 2, name);
    is_given.then(|| {
        *count -= 2;
        args.get(*count + 1)
    })
}

fn slot_of_database(text: &[u8]) -> Result<u16, Failure> {
    Ok(shards::database(text)?.slot())
}

/// `QUORATE RESTORE FORGET slot [DATABASE n]`, `LOAD slot records`, `FUNCTIONS slot dump [REPLACE]`
pub(crate) fn restore(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (word, slot) = step_and_slot(args, RESTORE_USAGE)?;
    let op = match (word.as_slice(), args.len()) {
        (b"forget", 4) => {
            ctx.audit(args);
            Op::ForgetSessions { slot }
        }
        (b"forget", 6) if args.is(4, "database") => {
            ctx.audit(args);
            let slot = slot_of_database(args.get(5))?;
            let body = ForwardBody::Write(Op::ForgetSessions { slot });
            ctx.send(Part::to_slot(slot, body).forwarded(), Shape::Plain);
            return Ok(());
        }
        (b"load", 5) => Op::Load {
            slot,
            records: args.bytes(4),
        },
        // The previous release's `restore` sends a long page in several arguments.
        (b"load", 6..) => Op::Load {
            slot,
            records: args.iter().skip(4).collect::<Vec<_>>().concat().into(),
        },
        (b"functions", 5 | 6) => {
            ctx.audit(&Args::of(&[0, 1, 2].map(|at| args.bytes(at))));
            let subcommand = if args.len() == 5 { "add" } else { "restore" };
            let words = [subcommand.into()].into_iter().chain(args.bytes_from(4));
            let command = functions::prepare_for_libraries(ctx, Internal::AddLibraries, words);
            return functions::run_with_libraries(ctx, Work::Single(command), Shape::Plain);
        }
        _ => return Err(RESTORE_USAGE),
    };
    ctx.send(Part::to_slot(slot, ForwardBody::Write(op)), Shape::Plain);
    Ok(())
}

/// `QUORATE USERS DUMP`, `ADD dump`, `REPLACE dump`
pub(crate) fn users(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (table, cluster) = (&ctx.node.access.users, ctx.node.cluster.0);
    let word = args.iter().nth(2).unwrap_or_default().to_ascii_lowercase();
    let existing = match (word.as_slice(), args.len()) {
        (b"dump", 3) => {
            ctx.audit(args);
            ctx.reply(|writer| writer.bulk(&table.dump(cluster)));
            return Ok(());
        }
        (b"add", 4) => Existing::Keep,
        (b"replace", 4) => Existing::Replace,
        _ => {
            return Err(Failure::Fixed(
                "ERR usage: QUORATE USERS DUMP, ADD <dump> or REPLACE <dump>",
            ));
        }
    };
    // The audit log gets a line for each user instead of the command, which contains password hashes.
    match Restored::read(args.get(3), table, cluster, existing) {
        Ok(restored) if restored.cluster_version() > ctx.node.cluster_version => {
            return ctx.reply_error(format!("ERR the users have etcd's roles; {TOO_EARLY}").as_bytes());
        }
        Ok(restored) => {
            let names = restored
                .names()
                .iter()
                .map(|name| format!("{}\n", name.escape_ascii()))
                .collect();
            ctx.send_change(Change::Restore(restored), Success::Text(names));
        }
        Err(error) => ctx.reply(|writer| writer.error(error.to_string().as_bytes())),
    }
    Ok(())
}

/// Whether the command is a `QUORATE RESTORE LOAD` or `ORDERED WRITE`, which write keys without naming them.
pub(crate) fn is_load(args: &Args) -> bool {
    let begins_with = |words: &[&str]| {
        args.len() > words.len() && words.iter().enumerate().all(|(at, word)| args.is(at, word))
    };
    begins_with(&["quorate", "restore", "load"]) || begins_with(&["quorate", "restore", "ordered", "write"])
}

/// Whether a request that begins with these words is a step of a restore that this login may send. Such a request may exceed
/// `frame_bytes_max`.
#[cold]
pub(crate) fn is_permitted_restore(words: &Args, login: Option<&Login>) -> bool {
    let unwrapped = words.is(0, "once").then(|| once::inner(words)).flatten();
    let words = unwrapped.as_ref().map_or(words, |(_, inner)| inner);
    let is_permitted = |login: &Login| {
        table::look_up(words).is_ok_and(|spec| permissions::check(login.user(), spec, words).is_ok())
    };
    words.is(0, "quorate")
        && (words.is(1, "restore") || words.is(1, "users"))
        && login.is_some_and(is_permitted)
}

fn step_and_slot(args: &Args, usage: Failure) -> Result<(Vec<u8>, u16), Failure> {
    if args.len() < 4 {
        return Err(usage);
    }
    let slot = u16::try_from(integer(args.get(3))?)
        .ok()
        .filter(|slot| *slot < SLOTS);
    let slot = slot.ok_or(Failure::Fixed("ERR the slot is not a number from 0 to 16383"))?;
    Ok((args.get(2).to_ascii_lowercase(), slot))
}
