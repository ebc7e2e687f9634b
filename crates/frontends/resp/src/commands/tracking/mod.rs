//! CLIENT TRACKING: server-assisted client-side caching.
//!
//! The connection's worker keeps the table of which client caches which keys, and hears of the changes in all shards.
//! The session (a connection's state) tells the worker which keys it reads, and `invalidations` delivers the worker's
//! notices to the client in a safe order (E8).
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

mod invalidations;
mod options;
mod own_writes;

use bytes::Bytes;
use quorate_acl::Login;
use quorate_proto::Feature;
use quorate_store::RequestId;

use super::table::CommandSpec;
use super::{Handler, commands};
use crate::connection::{ClientContext, ClientSession, PendingAction};
use crate::failure::{Failure, Handled};
use crate::wire::Args;
use invalidations::Held;
use options::Options;

pub use invalidations::Invalidation;

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Instruct the server about tracking or not keys in the next request
    "client|caching" "mode(YES | NO)" => caching {
        arity: 3, flags: "noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// Get tracking notifications redirection client ID if any
    "client|getredir" => getredir {
        arity: 2, flags: "noscript loading stale", since: "6.0.0", complexity: "O(1)",
    }

    /// Enable or disable server assisted client side caching support
    "client|tracking" "status(ON | OFF) [REDIRECT client-id:int] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] \
                       [NOLOOP]" => tracking {
        arity: -3, flags: "noscript loading stale", alone: true,
        since: "6.0.0", complexity: "O(N), N being the number of prefixes",
    }

    /// Return information about server assisted client side caching for the current connection
    "client|trackinginfo" => info {
        arity: 2, flags: "noscript loading stale", since: "6.2.0", complexity: "O(1)",
    }
}

/// Work for CLIENT TRACKING that a session asks its driver (the server's event loop) to do.
#[derive(Debug)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum TrackingPendingAction {
    /// Find the client with this CLIENT ID on this node, and call [`ClientSession::complete_redirect`].
    Find { id: RequestId, client: u64 },
    /// From now on call [`ClientSession::invalidate`] for changed keys: for those with one of the `prefixes` of BCAST,
    /// or, if there are none, for those that the connection has read. Then proceed as for [`PendingAction::Confirm`].
    Begin { id: RequestId, prefixes: Vec<Bytes> },
    /// Record that a connection is about to read these keys.
    Read { connection: u32, keys: Vec<Bytes> },
    /// Call [`ClientSession::take_redirected`] on the session `to`. If that is gone, call
    /// [`ClientSession::break_redirect`] on `connection`.
    Pass {
        connection: u32,
        to: Redirect,
        invalidation: Invalidation,
    },
    /// Forget a connection, which has stopped tracking.
    End { connection: u32 },
}

/// The client that gets the invalidations of another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Redirect {
    /// Its answer to CLIENT ID.
    pub client: u64,
    /// The id of its connection. Such ids are reused, so they do not identify a client by themselves.
    pub connection: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Tracking {
    /// `None` until the first CLIENT TRACKING ON is confirmed.
    options: Option<Options>,
    /// The options of a CLIENT TRACKING ON that waits for its confirmation.
    asked: Option<Options>,
    redirect: Option<Redirect>,
    is_redirect_broken: bool,
    /// CLIENT CACHING has reversed the mode for the next command.
    is_caching_reversed: bool,
    /// When the client was last told to drop its whole cache, if it has read nothing since.
    dropped_us: Option<u64>,
    /// The login whose permissions have filtered the BCAST invalidations so far.
    login: Option<Login>,
    held: Held,
}

impl Tracking {
    pub(crate) fn bytes(&self) -> usize {
        self.held.bytes() + self.options.as_ref().map_or(0, Options::bytes)
    }
}

impl ClientSession {
    fn push_tracking_action(&mut self, action: TrackingPendingAction) {
        self.pending_actions.push(PendingAction::Tracking(action));
    }

    fn tracking_options(&self) -> Option<&Options> {
        self.tracking.as_ref()?.options.as_ref()
    }

    pub(crate) fn tracks(&self) -> bool {
        self.tracking_options().is_some()
    }

    pub(crate) fn tracks_by_prefix(&self) -> bool {
        self.tracking_options().is_some_and(|options| options.bcast)
    }

    pub(crate) fn has_broken_redirect(&self) -> bool {
        self.tracking
            .as_ref()
            .is_some_and(|tracking| tracking.is_redirect_broken)
    }

    /// The reply to CLIENT GETREDIR.
    pub(crate) fn redirect_number(&self) -> i64 {
        self.tracking_options()
            .map_or(-1, |options| options.redirect.unwrap_or(0))
    }

    /// Resumes a CLIENT TRACKING ON with REDIRECT, given the target if it was found. The driver calls
    /// [`ClientSession::process`] afterwards.
    pub fn complete_redirect(&mut self, id: RequestId, found: Option<Redirect>) {
        let Some(tracking) = &mut self.tracking else {
            return;
        };
        if found.is_some() {
            tracking.redirect = found;
            let prefixes = (tracking.asked.as_ref()).map_or_else(Vec::new, |asked| asked.prefixes().to_vec());
            return self.push_tracking_action(TrackingPendingAction::Begin { id, prefixes });
        }
        tracking.asked = None;
        self.tracking.take_if(|tracking| tracking.options.is_none());
        self.complete_pending_action(id, |writer| {
            writer.error(b"ERR The client ID you want redirect to does not exist on this node");
        });
    }

    /// Puts a confirmed CLIENT TRACKING ON into effect, if one was pending.
    pub(crate) fn begin_tracking(&mut self) {
        let Some(tracking) = self.tracking.as_mut().filter(|tracking| tracking.asked.is_some()) else {
            return;
        };
        if tracking.options.is_none() {
            tracking.login.clone_from(&self.login_state.login);
        }
        tracking.options = tracking.asked.take();
        tracking.is_redirect_broken = false;
    }

    pub(crate) fn end_tracking(&mut self) {
        if self.tracking.take().is_some() {
            let connection = self.identity.id;
            self.push_tracking_action(TrackingPendingAction::End { connection });
        }
    }

    /// Runs a command on a connection that has tracking enabled.
    #[cold]
    pub(crate) fn run_tracked(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        let entry_id = self.replies.next();
        let handled = self.run_handler(spec, args, ctx);
        if self.is_blocked() {
            let mut keys = self.cached_keys(spec, args);
            // The pop will be a cross-shard write, whose keys are invalidated with its reply; see `own_writes`.
            if self.blocks_on_slots() && spec.has_flag("write") && !self.skips_own_writes() {
                spec.each_key(args, |at, _| keys.push(args.bytes(at)));
            }
            self.invalidate_after_block(entry_id, keys);
        } else {
            // ONCE (the exactly-once wrapper) has already passed through here with its inner command.
            if spec.name != "once" {
                self.invalidate_own_write(self.request_id(entry_id), ctx);
            }
            self.track_keys(spec, args);
        }
        if let Some(tracking) = &mut self.tracking {
            // As in Redis, CLIENT CACHING applies to a whole transaction.
            tracking.is_caching_reversed &= self.transaction.is_some() || spec.name.starts_with("client|");
        }
        handled
    }

    /// Lets a queued CLIENT CACHING YES take effect at once, because the transaction's reads run before it. NO is left
    /// without effect: tracking too many keys is harmless.
    pub(crate) fn anticipate_caching(&mut self, args: &Args) {
        let is_optin = self.tracking_options().is_some_and(|options| options.optin);
        if let Some(tracking) = &mut self.tracking {
            tracking.is_caching_reversed |= is_optin && args.is(2, "yes");
        }
    }

    /// Ends the effect of a transaction's CLIENT CACHING, and sends the invalidations that waited for the reply to EXEC.
    pub(crate) fn track_after_exec(&mut self, has_untracked_reads: bool) {
        let Some(tracking) = &mut self.tracking else {
            return;
        };
        tracking.is_caching_reversed = false;
        if has_untracked_reads {
            self.hold_invalidation(Invalidation::All);
        }
        self.release_invalidations();
    }

    /// Tells the worker which keys a command reads. This happens before the read, so that no later change is missed.
    pub(crate) fn track_keys(&mut self, spec: &CommandSpec, args: &Args) {
        let keys = self.cached_keys(spec, args);
        let may_read = !keys.is_empty() || spec.group == "scripting";
        if let Some(tracking) = self.tracking.as_mut().filter(|_| may_read) {
            tracking.dropped_us = None;
            let connection = self.identity.id;
            self.push_tracking_action(TrackingPendingAction::Read { connection, keys });
        }
    }

    /// The CLIENT ID, if a script must report the keys that it reads in addition to the declared ones.
    pub(crate) fn script_tracker(&self, ctx: &ClientContext<'_>) -> Option<u64> {
        let tracking = self.tracking.as_ref()?;
        let options = tracking.options.as_ref()?;
        let is_cached = !options.bcast && options.caches(tracking.is_caching_reversed);
        (is_cached && ctx.node.knows(Feature::ScriptReads)).then_some(self.identity.number)
    }

    /// The keys of a command whose reply the client may cache. A script is assumed to read the keys that it declares.
    fn cached_keys(&self, spec: &CommandSpec, args: &Args) -> Vec<Bytes> {
        let is_caching_reversed = self
            .tracking
            .as_ref()
            .is_some_and(|tracking| tracking.is_caching_reversed);
        // BCAST does not record reads, but a blocked command needs its keys for `invalidate_after_block`.
        let is_cached =
            |options: &Options| (!options.bcast || self.is_blocked()) && options.caches(is_caching_reversed);
        let mut keys = Vec::new();
        if self.tracking_options().is_some_and(is_cached)
            && (spec.has_flag("readonly") || spec.group == "scripting")
        {
            spec.each_key(args, |at, _| keys.push(args.bytes(at)));
        }
        keys
    }
}

/// `CLIENT TRACKING ON | OFF [option ...]`
fn tracking(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let asked = match Options::parse(args, session.tracking_options()) {
        Ok(Some(asked)) => asked,
        Ok(None) => {
            session.end_tracking();
            return session.reply_ok();
        }
        Err(text) => {
            return session.reply_error(&text);
        }
    };
    if !ctx.node.knows(Feature::Probes) {
        ctx.node.refuse_if_loading()?;
        return Err(Failure::Fixed(
            "ERR CLIENT TRACKING needs version 8 of the cluster; upgrade all nodes",
        ));
    }
    let (redirect, prefixes) = (asked.redirect.map(i64::cast_unsigned), asked.prefixes().to_vec());
    let tracking = session.tracking.get_or_insert_default();
    tracking.asked = Some(asked);
    tracking.redirect.take_if(|_| redirect.is_none());
    session.send_pending_action(|id| {
        PendingAction::Tracking(match redirect {
            Some(client) => TrackingPendingAction::Find { id, client },
            None => TrackingPendingAction::Begin { id, prefixes },
        })
    });
    Ok(())
}

/// `CLIENT CACHING YES | NO`
fn caching(session: &mut ClientSession, args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let Some(Tracking {
        options: Some(options),
        is_caching_reversed,
        ..
    }) = session.tracking.as_deref_mut()
    else {
        return Err(Failure::Fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    };
    let (fits, otherwise) = match &args.get(2).to_ascii_lowercase()[..] {
        b"yes" => (
            options.optin,
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        b"no" => (
            options.optout,
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        ),
        _ => return Err(Failure::Syntax),
    };
    if !fits {
        return Err(Failure::Fixed(otherwise));
    }
    *is_caching_reversed = true;
    session.reply_ok()
}

/// CLIENT GETREDIR
fn getredir(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let number = session.redirect_number();
    session.reply(|writer| writer.int(number));
    Ok(())
}

/// CLIENT TRACKINGINFO
fn info(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    let options = session.tracking_options().cloned().unwrap_or_default();
    let is_caching_reversed = session
        .tracking
        .as_ref()
        .is_some_and(|tracking| tracking.is_caching_reversed);
    let mut flags = vec![
        ("on", session.tracks()),
        ("off", !session.tracks()),
        ("bcast", options.bcast),
        ("optin", options.optin),
        ("caching-yes", options.optin && is_caching_reversed),
        ("optout", options.optout),
        ("caching-no", options.optout && is_caching_reversed),
        ("noloop", options.noloop),
        ("broken_redirect", session.has_broken_redirect()),
    ];
    flags.retain(|(_, is_set)| *is_set);
    let redirect = session.redirect_number();
    session.reply(|writer| {
        writer.map(3);
        writer.bulk(b"flags");
        writer.set(flags.len());
        flags.iter().for_each(|(flag, _)| writer.bulk(flag.as_bytes()));
        writer.bulk(b"redirect");
        writer.int(redirect);
        writer.bulk(b"prefixes");
        writer.array(options.prefixes().len());
        options.prefixes().iter().for_each(|prefix| writer.bulk(prefix));
    });
    Ok(())
}
