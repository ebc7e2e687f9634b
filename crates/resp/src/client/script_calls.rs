//! The commands that a script calls, on the thread that runs it: whether it may, and those that the keyspace does not have.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_access::{Denial, Login, Table};
use quorate_proto::{Answer, Reply, ScanIn, ScanPosition, Token};
use quorate_store::kv::scripts::{ScriptCall, Shard};
use quorate_store::kv::{KEY_BYTES_MAX, commands, slot_of};

use super::failure::USE_DATABASE_1;
use super::numbering::Numbering;
use super::rights::{self, Refused};
use super::table::CommandSpec;
use super::walk::cursor;
use super::{scan, table};
use crate::command_stats::Figure;
use crate::wire::Args;

/// The most keys that KEYS and DBSIZE look at in a script. Nothing can cut them off.
const WALKED_MAX: u32 = 1 << 20;

/// The flags in the first byte of an encoded caller. With the second, the client's id stands before the user's name.
const IS_SINGLE: u8 = 1;
const TRACKS: u8 = 2;

/// Who has sent a script, and what it may do.
#[derive(Debug)]
pub struct Caller {
    numbering: Numbering,
    /// `None` if the user was deleted meanwhile.
    login: Option<Login>,
    is_read_only: bool,
    /// If the client tracks what the script reads: its id, and the keys that its node knows of.
    tracker: Option<(u64, RefCell<BTreeSet<Bytes>>)>,
}

impl Caller {
    pub(super) fn encode(numbering: Numbering, tracker: Option<u64>, user: &[u8]) -> Bytes {
        let flags = if numbering == Numbering::SINGLE {
            IS_SINGLE
        } else {
            0
        };
        match tracker {
            Some(client) => [&[flags | TRACKS][..], &client.to_le_bytes(), user]
                .concat()
                .into(),
            None => [&[flags], user].concat().into(),
        }
    }

    /// The caller that a node has encoded.
    pub fn decode(call: &ScriptCall<'_>, users: &Table, is_read_only: bool) -> Self {
        let (flags, rest) = call.caller.split_first().unwrap_or((&0, &[]));
        let (client, user) = match rest.split_first_chunk() {
            Some((client, user)) if flags & TRACKS != 0 => (Some(u64::from_le_bytes(*client)), user),
            _ => (None, rest),
        };
        Self {
            numbering: if flags & IS_SINGLE != 0 {
                Numbering::SINGLE
            } else {
                Numbering::CLUSTER
            },
            login: users.get(user).map(Login::new),
            is_read_only,
            tracker: client.map(|client| (client, RefCell::new(call.keys.iter().cloned().collect()))),
        }
    }

    /// Runs a command. `None`: the script must be cut off.
    pub fn call(&self, words: Vec<Bytes>, shard: &mut Shard<'_, '_>) -> Option<Reply> {
        if let [first, command @ ..] = &words[..]
            && first == quorate_script::MAY_RUN
            && !command.is_empty()
        {
            return Some(self.may_run(&Args::of(command)));
        }
        let args = Args::of(&words);
        let spec = match self.judge(&args, shard.only_slot) {
            Ok(spec) => spec,
            Err(text) => {
                if let Ok(spec) = table::look_up(&args) {
                    spec.counters().add(Figure::Rejected, 1);
                }
                return Some(error(&text));
            }
        };
        if let Some((client, known)) = &self.tracker
            && spec.has_flag("readonly")
        {
            spec.each_key(&args, |at, _| {
                if known.borrow_mut().insert(words[at].clone()) {
                    shard.tell_read(*client, words[at].clone());
                }
            });
        }
        let reply = self.run(spec.name, &args, words, shard)?;
        spec.counters()
            .ran(matches!(reply.tokens().next(), Some(Token::Error(_))));
        Some(reply)
    }

    fn run(
        &self,
        name: &str,
        args: &Args,
        mut words: Vec<Bytes>,
        shard: &mut Shard<'_, '_>,
    ) -> Option<Reply> {
        match name {
            "time" => Some(Reply::of(|reply| {
                reply.array(2);
                reply.bulk((shard.now_ms() / 1000).to_string().as_bytes());
                reply.bulk((shard.now_ms() % 1000 * 1000).to_string().as_bytes());
            })),
            "xread" | "xreadgroup"
                if commands::stream_read(&words).is_some_and(|read| read.block_ms.is_some()) =>
            {
                let name = String::from_utf8_lossy(args.get(0));
                Some(error(&format!(
                    "ERR {name} command is not allowed with BLOCK option from scripts"
                )))
            }
            "scan" | "keys" | "dbsize" => walk(name, args, shard),
            _ => {
                self.numbering.translate(&mut words);
                commands::dump::name_restore(&mut words);
                // In any version of the cluster, since only the effects reach the log.
                commands::correct(&mut words);
                shard.call(words)
            }
        }
    }

    fn may_run(&self, args: &Args) -> Reply {
        match table::look_up(args) {
            Ok(spec) if spec.arity_fits(args.len()) => {
                Reply::of(|reply| reply.int(self.judge_rights(spec, args).is_ok().into()))
            }
            Ok(_) => error("ERR Wrong number of args for redis.acl_check_cmd()"),
            Err(_) => error("ERR Invalid command passed to redis.acl_check_cmd()"),
        }
    }

    fn judge_rights(&self, spec: &CommandSpec, args: &Args) -> Result<(), Refused> {
        match &self.login {
            Some(login) if login.allows_all() => Ok(()),
            Some(login) => rights::judge(login.user(), spec, args),
            None => Err(Refused::Denied(Denial::Command, Vec::new())),
        }
    }

    /// The command if the script may call it, and otherwise the error.
    fn judge(&self, args: &Args, only_slot: Option<u16>) -> Result<&'static CommandSpec, String> {
        let spec = table::look_up(args).map_err(|_| "ERR Unknown Redis command called from script")?;
        if !spec.arity_fits(args.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        let known = spec.in_shard;
        let is_walk = matches!(spec.name, "scan" | "keys" | "dbsize");
        if is_walk && only_slot.is_some() {
            return Err(format!(
                "ERR This Redis command is not allowed from script in a database that is spread over shards. Unless in \
                 cluster mode, {USE_DATABASE_1}"
            ));
        }
        if spec.has_flag("noscript") || known.is_none() && !is_walk && spec.name != "time" {
            return Err("ERR This Redis command is not allowed from script".into());
        }
        self.judge_rights(spec, args).map_err(|refused| match refused {
            Refused::Denied(Denial::Command, _) => {
                "ERR The user executing the script can't run this command or subcommand"
            }
            Refused::Denied(Denial::Channel(_), _) => {
                "ERR The user executing the script can't publish to the channel mentioned in the command"
            }
            Refused::Denied(Denial::Key(_), _) | Refused::SortOption(_) => {
                "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments"
            }
        })?;
        if self.is_read_only && known.is_some_and(|known| known.writes) {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        let mut judged = Ok(spec);
        spec.each_key(args, |at, _| {
            if args.get(at).len() > KEY_BYTES_MAX {
                judged = Err("ERR the key is longer than 65000 bytes".into());
            } else if only_slot.is_some_and(|slot| slot != slot_of(args.get(at))) {
                judged = Err(format!(
                    "ERR Script attempted to access keys that do not hash to the same slot as its KEYS. Give them a common \
                     {{tag}} or, unless in cluster mode, {USE_DATABASE_1}"
                ));
            }
        });
        judged
    }
}

fn error(text: &str) -> Reply {
    Reply::of(|reply| reply.error(text.as_bytes()))
}

/// SCAN, KEYS and DBSIZE, in a database from 1 on.
fn walk(name: &str, args: &Args, shard: &mut Shard<'_, '_>) -> Option<Reply> {
    let mut asked = ScanIn {
        database: 0,
        kind: None,
        from: ScanPosition::default(),
        end_slot: 1,
        limit: WALKED_MAX,
        pattern: (name == "keys").then(|| args.bytes(1)),
        count_only: name == "dbsize",
    };
    if name == "scan" {
        match scan::options(args) {
            Ok(options) => (asked.from, asked.limit, asked.pattern, asked.kind) = options,
            Err(failure) => return Some(error(&failure.to_string())),
        }
    }
    let Answer::Page { next, keys, count } = shard.scan(asked)? else {
        return None;
    };
    Some(Reply::of(|reply| {
        if name == "scan" {
            reply.array(2);
            reply.bulk(next.map_or(0, cursor).to_string().as_bytes());
        } else if next.is_some() {
            return reply.error(b"ERR the database has too many keys for this command in a script; use SCAN");
        } else if name == "dbsize" {
            return reply.length(count);
        }
        reply.array(keys.len());
        keys.iter().for_each(|key| reply.bulk(key));
    }))
}
