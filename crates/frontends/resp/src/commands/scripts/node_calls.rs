//! Runs a script's calls of commands that no shard knows, such as PUBSUB, CLUSTER or COMMAND.
//!
//! The script runs on a thread of its own, at its shard's leader. So the command's ordinary handler runs there too, on
//! a temporary session (a connection's state) and a copy of that node's view, and its reply is read back.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::{Reply, Token};
use quorate_redis_shard::Audience;

use crate::commands::table::CommandSpec;
use crate::connection::{ClientContext, ClientSession, NodeView};
use crate::wire::{Args, parse_i64};

/// The node on which a script runs, as it was when the script began.
#[derive(Clone, Debug)]
pub struct ScriptNode {
    /// The node's view. It may be a little older than the script.
    pub view: Arc<NodeView>,
    /// The subscribers of the cluster.
    pub audience: Arc<Audience>,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
}

impl ScriptNode {
    /// The reply to a command. `None` if the command would have to wait for a shard or for the node's event loop.
    pub(super) fn call(&self, spec: &'static CommandSpec, args: &Args) -> Option<Reply> {
        let mut ctx = ClientContext {
            node: &self.view,
            wall_ms: self.wall_ms,
            requests: &mut Vec::new(),
            node_commands: &mut Vec::new(),
            fast_path: None,
        };
        let mut encoded = match ClientSession::run_detached(spec, args, &self.audience, &mut ctx) {
            Ok(encoded) => encoded?,
            Err(failure) => return Some(Reply::of(|reply| reply.error(failure.to_string().as_bytes()))),
        };
        let tokens = std::iter::from_fn(|| take_token(&mut encoded));
        Some(Reply::of(|reply| tokens.for_each(|token| reply.token(&token))))
    }
}

/// Takes the next token from RESP3 that a handler has written.
fn take_token(encoded: &mut Bytes) -> Option<Token> {
    let end = encoded.iter().position(|byte| *byte == b'\r')?;
    let line = encoded.split_to(end + 2);
    let text = line.slice(1..end);
    let count = || u32::try_from(parse_i64(&text)?).ok();
    let mut string = || {
        let length = count()? as usize;
        Some(encoded.split_to(length + 2).slice(..length))
    };
    Some(match line[0] {
        b'+' => Token::Status(text),
        b'-' => Token::Error(text),
        b':' => Token::Int(parse_i64(&text)?),
        b',' => Token::Number(text),
        b'#' => Token::Bool(text == "t"),
        b'$' => Token::Bulk(string()?),
        b'=' => Token::Verbatim(string()?),
        b'*' => Token::Array(count()?),
        b'~' => Token::Set(count()?),
        b'%' => Token::Map(count()?),
        _ => Token::Nil,
    })
}
