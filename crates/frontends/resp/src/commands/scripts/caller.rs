//! Handles `redis.call` from a running script, on the script's thread at the shard's leader.
//!
//! The node that receives an EVAL encodes who sent it, and that travels with the script. [`Caller`] uses it to check
//! each call against the user's permissions and the script's slot. It answers INFO itself, and passes other
//! commands to the Redis model or to the [`ScriptNode`].

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_acl::{Denial, Login, Table};
use quorate_model_redis::commands;
use quorate_model_redis::scripts::{READ_ONLY, ScriptCall, Shard};
use quorate_proto::{REDIS_VERSION, Reply, Token, limits};

use super::node_calls::ScriptNode;
use crate::command_stats::Counter;
use crate::commands::cluster::sentinel::forgery;
use crate::commands::permissions::{self, Refused};
use crate::commands::table::{self, CommandSpec};
use crate::connection::numbering::Numbering;
use crate::failure::USE_DATABASE_1;
use crate::wire::Args;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// The flags in the first byte of an encoded caller, besides those that [`ScriptCall`] has. With `TRACKS`, the
/// client's id precedes the user's name.
const IS_SINGLE: u8 = 1;
const TRACKS: u8 = 2;

/// Who has sent a script, and what it may do.
#[derive(Debug)]
pub struct Caller {
    numbering: Numbering,
    /// `None` if the user was deleted meanwhile.
    login: Option<Login>,
    is_read_only: bool,
    /// Whether a script that needs more than its slot goes to the coordinator. Otherwise it gets an error.
    may_cross: bool,
    /// If the client tracks the keys that the script reads: its id, and the keys that were already reported to its
    /// node.
    tracker: Option<(u64, RefCell<BTreeSet<Bytes>>)>,
    node: Option<ScriptNode>,
}

impl Caller {
    pub(crate) fn encode(
        numbering: Numbering,
        may_cross: bool,
        expects_stored_code: bool,
        tracker: Option<u64>,
        user: &[u8],
    ) -> Bytes {
        let flags = u8::from(numbering == Numbering::SINGLE) * IS_SINGLE
            + u8::from(may_cross) * ScriptCall::MAY_CROSS
            + u8::from(expects_stored_code) * ScriptCall::EXPECTS_STORED_CODE;
        match tracker {
            Some(client) => [&[flags | TRACKS][..], &client.to_le_bytes(), user]
                .concat()
                .into(),
            None => [&[flags], user].concat().into(),
        }
    }

    /// Whether the client of a call tracks the keys that it reads.
    pub(crate) fn tracks(call: &ScriptCall<'_>) -> bool {
        call.caller.first().is_some_and(|flags| flags & TRACKS != 0)
    }

    /// Decodes the caller of a script, and looks its user up.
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
            may_cross: call.may_cross(),
            tracker: client.map(|client| (client, RefCell::new(call.keys.iter().cloned().collect()))),
            node: None,
        }
    }

    /// Lets the script call the commands that a node answers. Without a node they are refused.
    #[must_use]
    pub fn on(self, node: Option<ScriptNode>) -> Self {
        Self { node, ..self }
    }

    /// Runs a command for the script. `None` means that the script must be aborted.
    pub fn call(&self, mut words: Vec<Bytes>, shard: &mut Shard<'_, '_>) -> Option<Reply> {
        if let [first, command @ ..] = &words[..]
            && first == quorate_lua::MAY_RUN
            && !command.is_empty()
        {
            return Some(self.may_run(&Args::of(command)));
        }
        let args = Args::of(&words);
        self.numbering.translate(&mut words);
        let checked = self
            .check_call(&args)
            .map(|spec| (spec, self.cross_shard_error(shard, spec, &args, &words)));
        let spec = match checked {
            Ok((spec, None)) => spec,
            Ok((_, Some(_))) if self.may_cross => {
                shard.leave();
                return None;
            }
            Ok((_, Some(text))) | Err(text) => {
                if let Ok(spec) = table::look_up(&args) {
                    spec.counters().add(Counter::Rejected, 1);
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
        let reply = self.run(spec, &args, words, shard)?;
        spec.counters()
            .ran(matches!(reply.tokens().next(), Some(Token::Error(_))));
        Some(reply)
    }

    fn run(
        &self,
        spec: &'static CommandSpec,
        args: &Args,
        mut words: Vec<Bytes>,
        shard: &mut Shard<'_, '_>,
    ) -> Option<Reply> {
        if spec.name == "info" {
            return Some(info(args));
        }
        if spec.is_for_node {
            let reply = self.node.as_ref().and_then(|node| node.call(spec, args));
            return Some(reply.unwrap_or_else(|| error(NOT_ALLOWED)));
        }
        commands::dump::name_restore(&mut words);
        commands::correct(&mut words);
        shard.call(words)
    }

    fn may_run(&self, args: &Args) -> Reply {
        match table::look_up(args) {
            Ok(spec) if spec.arity_fits(args.len()) => {
                Reply::of(|reply| reply.int(self.check_permissions(spec, args).is_ok().into()))
            }
            Ok(_) => error("ERR Wrong number of args for redis.acl_check_cmd()"),
            Err(_) => error("ERR Invalid command passed to redis.acl_check_cmd()"),
        }
    }

    fn check_permissions(&self, spec: &CommandSpec, args: &Args) -> Result<(), Refused> {
        match &self.login {
            Some(login) if login.allows_all() => Ok(()),
            Some(login) => permissions::check(login.user(), spec, args)
                .and_then(|()| permissions::check_nested(login.user(), spec)),
            None => Err(Refused::Denied(Denial::Command, spec.name.into())),
        }
    }

    /// Returns the command's declaration if the script may call it, and otherwise the error.
    fn check_call(&self, args: &Args) -> Result<&'static CommandSpec, String> {
        let spec = table::look_up(args).map_err(|_| "ERR Unknown Redis command called from script")?;
        if !spec.arity_fits(args.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        let known = spec.in_shard;
        if spec.has_flag("noscript") || known.is_none() && !spec.is_for_node {
            return Err(NOT_ALLOWED.into());
        }
        self.check_permissions(spec, args).map_err(|refused| {
            let user = self
                .login
                .as_ref()
                .map_or(&b"(deleted)"[..], |login| login.user().name());
            let why = match refused {
                Refused::Denied(denial, object) => permissions::explain(user, denial, &object),
                Refused::SortOption(_) => permissions::explain(user, Denial::Key(0), b""),
            };
            format!("ERR ACL failure in script: {}", String::from_utf8_lossy(&why))
        })?;
        if forgery::is_forgery(spec, args) {
            return Err(forgery::FORGERY.into());
        }
        if self.is_read_only && known.is_some_and(|known| known.writes) {
            return Err(READ_ONLY.into());
        }
        let mut checked = Ok(spec);
        spec.each_key(args, |at, _| {
            if args.get(at).len() > limits::current().key {
                checked = Err(format!("ERR {}", quorate_store::Refusal::KeyTooLong));
            }
        });
        checked
    }

    /// The error for a command that needs more than the script's shard or slot.
    fn cross_shard_error(
        &self,
        shard: &Shard<'_, '_>,
        spec: &CommandSpec,
        args: &Args,
        words: &[Bytes],
    ) -> Option<String> {
        let mut has_other_slot = false;
        if let Some(scope) = shard.scope {
            spec.each_key(args, |at, _| {
                has_other_slot |= !scope.has(args.get(at), self.may_cross)
            });
        }
        if has_other_slot {
            return Some(format!(
                "ERR Script attempted to access keys that do not hash to the same slot as its KEYS. Give them a common \
                 {{tag}} or, unless in cluster mode, {USE_DATABASE_1}"
            ));
        }
        // A command without a handler here reports by itself what it cannot reach.
        if !(self.may_cross || spec.handler.is_some()) || !shard.is_too_narrow_for(words) {
            return None;
        }
        Some(match spec.name {
            "flushall" | "select" => NOT_ALLOWED.into(),
            _ => format!(
                "{NOT_ALLOWED} in a database that is spread over shards. Unless in cluster mode, {USE_DATABASE_1}"
            ),
        })
    }
}

fn error(text: &str) -> Reply {
    Reply::of(|reply| reply.error(text.as_bytes()))
}

/// INFO in a script. The script need not run on its client's node, so it gets only what is true of all nodes.
fn info(args: &Args) -> Reply {
    let is_asked = |section: &str| {
        let names = [section, "default", "all", "everything"];
        args.len() == 1
            || args.iter().skip(1).any(|word| {
                names
                    .iter()
                    .any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
            })
    };
    let sections = [
        ("Server", format!("redis_version:{REDIS_VERSION}")),
        ("Memory", "maxmemory_policy:noeviction".into()),
        ("Persistence", "loading:0".into()),
        ("Replication", "role:master".into()),
    ];
    let asked = sections.iter().filter(|(name, _)| is_asked(name));
    let texts = Vec::from_iter(asked.map(|(name, line)| format!("# {name}\r\n{line}\r\n")));
    let text = format!("txt:{}", texts.join("\r\n"));
    Reply::of(|reply| reply.token(&Token::Verbatim(text.into())))
}
