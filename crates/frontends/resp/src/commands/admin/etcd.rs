//! QUORATE ETCD: creates, shows, changes and deletes etcd's key spaces. `quorate ctl etcd` sends it. Quorate
//! also speaks etcd's protocol, and a *key space* is a named, separate set of etcd keys with a quota of its
//! own.

use quorate_api::etcd::{Admin, QUOTA_BYTES_DEFAULT, TOO_EARLY, parse_retention};
use quorate_model_etcd::Name;
use quorate_proto::{ClientsQuery, Subject};
use quorate_store::Target;

use crate::commands::integer;
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{Failure, Handled};
use crate::wire::Args;

const USAGE: Failure = Failure::Fixed(
    "ERR usage: QUORATE ETCD CREATE <name> [<quota>], QUOTA <name> <bytes>, RETENTION <name> <retention>, COMPACT <name> <revision>, \
     DELETE <name>, SHOW <name> or WATCHES",
);

pub(super) fn etcd(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let bytes = || u64::try_from(integer(args.get(4))?).map_err(|_| Failure::NotAnInteger);
    let admin = match args.len() {
        3 if args.is(2, "watches") => {
            // `true`: asks all nodes.
            ctx.ask_clients(ClientsQuery::Survey(Subject::EtcdWatches), true);
            return Ok(());
        }
        4 if args.is(2, "show") => Admin::Show,
        4 if args.is(2, "create") => Admin::Create(QUOTA_BYTES_DEFAULT),
        5 if args.is(2, "create") => Admin::Create(bytes()?),
        5 if args.is(2, "quota") => Admin::SetQuota(bytes()?),
        5 if args.is(2, "retention") => match parse_retention(&String::from_utf8_lossy(args.get(4))) {
            Ok(retention) => Admin::SetRetention(retention),
            Err(forms) => return ctx.reply_error(format!("ERR {forms}").as_bytes()),
        },
        5 if args.is(2, "compact") => Admin::Compact(integer(args.get(4))?),
        4 if args.is(2, "delete") => Admin::Delete,
        _ => return Err(USAGE),
    };
    let name = Name::parse(args.get(3)).map_err(|_| Failure::Fixed("ERR invalid name of a key space"))?;
    if admin.cluster_version() > ctx.node.cluster_version {
        return ctx.reply_error(format!("ERR {TOO_EARLY}").as_bytes());
    }
    // The users that are bound to the key space are disabled first. The command then runs again, and finds
    // none.
    if admin == Admin::Delete
        && let Some(eviction) = ctx.node.access.users.eviction(&name)
    {
        ctx.change_first(eviction, args);
        return Ok(());
    }
    if admin != Admin::Show {
        ctx.audit(args);
    }
    let body = admin.body(&name);
    ctx.send(
        Part::new(Target::of_ordered(&body), body).forwarded(),
        Shape::EtcdKeySpace,
    );
    Ok(())
}
