//! CLIENT TRACKING: server-assisted client-side caching.
//!
//! The connection's worker keeps the table of which client caches which keys, and hears of the changes in all shards.
//! The session (a connection's state) tells the worker which keys it reads, and `invalidations` delivers the worker's
//! notices to the client in a safe order (E8).
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

mod invalidations;
mod options;
pub(crate) mod own_writes;

use bytes::Bytes;
use quorate_acl::Login;
use quorate_store::RequestId;

use super::table::CommandSpec;
use super::{Handler, commands};
use crate::connection::{Client, CommandContext, PendingAction};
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
    /// Find the client with this CLIENT ID on this node, and call `ClientSession::complete_redirect`.
    Find { id: RequestId, client: u64 },
    /// From now on call `ClientSession::invalidate` for changed keys: for those with one of the `prefixes` of BCAST,
    /// or, if there are none, for those that the connection has read. Then proceed as for [`PendingAction::Confirm`].
    Begin { id: RequestId, prefixes: Vec<Bytes> },
    /// Record that a connection is about to read these keys.
    Read { connection: u32, keys: Vec<Bytes> },
    /// Call `ClientSession::take_redirected` on the session `to`. If that is gone, call
    /// `ClientSession::break_redirect` on `connection`.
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

    /// Whether a CLIENT TRACKING ON has been confirmed.
    pub(crate) fn is_on(&self) -> bool {
        self.options.is_some()
    }

    /// Whether the client has set BCAST.
    pub(crate) fn is_by_prefix(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.bcast)
    }

    /// Whether the client has set NOLOOP.
    pub(crate) fn skips_own_writes(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.noloop)
    }

    /// Whether the client may cache what it reads next.
    fn caches(&self) -> bool {
        self.options
            .as_ref()
            .is_some_and(|options| options.caches(self.is_caching_reversed))
    }

    /// Whether the worker must know the keys that the client reads next.
    pub(crate) fn records_reads(&self) -> bool {
        self.caches() && !self.is_by_prefix()
    }

    pub(crate) fn redirect(&self) -> Option<Redirect> {
        self.redirect
    }

    pub(crate) fn has_broken_redirect(&self) -> bool {
        self.is_redirect_broken
    }

    /// The reply to CLIENT GETREDIR.
    pub(crate) fn redirect_number(&self) -> i64 {
        self.options
            .as_ref()
            .map_or(-1, |options| options.redirect.unwrap_or(0))
    }

    /// Notes that a client is gone. Returns whether it is the target of this one's REDIRECT.
    pub(crate) fn break_redirect(&mut self, gone: Redirect) -> bool {
        let is_target = self.redirect == Some(gone);
        self.is_redirect_broken |= is_target;
        is_target
    }

    /// Takes the target of the pending CLIENT TRACKING ON, and returns the next action of that command.
    pub(crate) fn redirect_to(&mut self, target: Redirect, id: RequestId) -> TrackingPendingAction {
        self.redirect = Some(target);
        let prefixes = self
            .asked
            .as_ref()
            .map_or_else(Vec::new, |asked| asked.prefixes().to_vec());
        TrackingPendingAction::Begin { id, prefixes }
    }

    /// Forgets the pending CLIENT TRACKING ON, which has failed.
    pub(crate) fn withdraw(&mut self) {
        self.asked = None;
    }

    /// Puts the pending CLIENT TRACKING ON into effect, if there is one.
    pub(crate) fn confirm(&mut self, login: Option<&Login>) {
        let Some(asked) = self.asked.take() else { return };
        if self.options.replace(asked).is_none() {
            self.login = login.cloned();
        }
        self.is_redirect_broken = false;
    }

    /// Lets a queued CLIENT CACHING YES take effect at once, because the transaction's reads run before it. NO is left
    /// without effect: tracking too many keys is harmless.
    pub(crate) fn anticipate_caching(&mut self, args: &Args) {
        self.is_caching_reversed |=
            self.options.as_ref().is_some_and(|options| options.optin) && args.is(2, "yes");
    }

    /// Ends the effect of CLIENT CACHING.
    pub(crate) fn reset_caching(&mut self) {
        self.is_caching_reversed = false;
    }

    /// The keys that the worker must record for a command. `None` if the command reads nothing that the client may cache.
    fn begin_read(&mut self, spec: &CommandSpec, args: &Args) -> Option<Vec<Bytes>> {
        let keys = if self.is_by_prefix() {
            Vec::new()
        } else {
            self.cached_keys(spec, args)
        };
        if keys.is_empty() && spec.group != "scripting" {
            return None;
        }
        self.dropped_us = None;
        Some(keys)
    }

    /// The keys of a command whose reply the client may cache. A script is assumed to read the keys that it declares.
    fn cached_keys(&self, spec: &CommandSpec, args: &Args) -> Vec<Bytes> {
        let mut keys = Vec::new();
        if self.caches() && (spec.has_flag("readonly") || spec.group == "scripting") {
            spec.each_key(args, |at, _| keys.push(args.bytes(at)));
        }
        keys
    }
}

/// Tells the worker which keys a command reads. This happens before the read, so that no later change is missed.
pub(crate) fn track_keys(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) {
    let connection = ctx.client().identity.id;
    if let Some(tracking) = &mut ctx.client_mut().tracking
        && let Some(keys) = tracking.begin_read(spec, args)
    {
        ctx.notify(PendingAction::Tracking(TrackingPendingAction::Read {
            connection,
            keys,
        }));
    }
}

/// Switches tracking off.
pub(crate) fn end(ctx: &mut CommandContext<'_>) {
    if ctx.client_mut().tracking.take().is_some() {
        let connection = ctx.client().identity.id;
        ctx.notify(PendingAction::Tracking(TrackingPendingAction::End { connection }));
    }
}

fn options_of(client: &Client) -> Option<&Options> {
    client.tracking.as_ref()?.options.as_ref()
}

/// `CLIENT TRACKING ON | OFF [option ...]`
fn tracking(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let asked = match Options::parse(args, options_of(ctx.client())) {
        Ok(Some(asked)) => asked,
        Ok(None) => {
            end(ctx);
            return ctx.reply_ok();
        }
        Err(text) => {
            return ctx.reply_error(&text);
        }
    };
    let (redirect, prefixes) = (asked.redirect.map(i64::cast_unsigned), asked.prefixes().to_vec());
    let tracking = ctx.client_mut().tracking.get_or_insert_default();
    tracking.asked = Some(asked);
    tracking.redirect.take_if(|_| redirect.is_none());
    ctx.send_pending_action(|id| {
        PendingAction::Tracking(match redirect {
            Some(client) => TrackingPendingAction::Find { id, client },
            None => TrackingPendingAction::Begin { id, prefixes },
        })
    });
    Ok(())
}

/// `CLIENT CACHING YES | NO`
fn caching(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let Some(Tracking {
        options: Some(options),
        is_caching_reversed,
        ..
    }) = ctx.client_mut().tracking.as_deref_mut()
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
    ctx.reply_ok()
}

/// CLIENT GETREDIR
fn getredir(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let number = ctx.client().redirect_number();
    ctx.reply(|writer| writer.int(number));
    Ok(())
}

/// CLIENT TRACKINGINFO
fn info(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let options = options_of(ctx.client()).cloned().unwrap_or_default();
    let is_caching_reversed = ctx
        .client()
        .tracking
        .as_ref()
        .is_some_and(|tracking| tracking.is_caching_reversed);
    let mut flags = vec![
        ("on", ctx.client().tracks()),
        ("off", !ctx.client().tracks()),
        ("bcast", options.bcast),
        ("optin", options.optin),
        ("caching-yes", options.optin && is_caching_reversed),
        ("optout", options.optout),
        ("caching-no", options.optout && is_caching_reversed),
        ("noloop", options.noloop),
        (
            "broken_redirect",
            ctx.client()
                .tracking
                .as_deref()
                .is_some_and(Tracking::has_broken_redirect),
        ),
    ];
    flags.retain(|(_, is_set)| *is_set);
    let redirect = ctx.client().redirect_number();
    ctx.reply(|writer| {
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
