//! What commands know of their client: its identity, its settings, and the state of each family of commands.
//!
//! The buffers and queues of its connection are not here. They are private to `ClientSession`.

use quorate_store::RouteMode;

use super::ClientContext;
use super::auth::LoginState;
use super::identity::Identity;
use super::routing::Routing;
use crate::commands::diagnosis::DiagnosisState;
use crate::commands::pubsub::Subscriptions;
use crate::commands::scripts::code::ClientCode;
use crate::commands::tracking::Tracking;
use crate::commands::transactions::TransactionState;
use crate::wire::{Args, Protocol};

/// The state that a client's commands read and change.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) identity: Identity,
    pub(crate) protocol: Protocol,
    /// Whether the client has connected to the Sentinel port.
    pub(crate) is_sentinel: bool,
    pub(crate) routing: Routing,
    pub(crate) auth: LoginState,
    pub(crate) transaction: TransactionState,
    pub(crate) code: ClientCode,
    pub(crate) subscriptions: Subscriptions,
    /// Set from CLIENT TRACKING ON until tracking ends.
    pub(crate) tracking: Option<Box<Tracking>>,
    pub(crate) diagnosis: DiagnosisState,
}

impl Client {
    pub(super) fn new(identity: Identity, mode: RouteMode) -> Self {
        Self {
            routing: Routing::new(mode, identity.created_ms),
            identity,
            protocol: Protocol::Resp2,
            is_sentinel: false,
            auth: LoginState::default(),
            transaction: TransactionState::default(),
            code: ClientCode::default(),
            subscriptions: Subscriptions::default(),
            tracking: None,
            diagnosis: DiagnosisState::default(),
        }
    }

    /// The user and the address of the client, for the audit log.
    pub(super) fn who(&self) -> String {
        quorate_api::who(self.auth.user_name(), &self.identity.peer)
    }

    /// Whether only subscribers' commands are allowed. That is so in RESP2, which cannot tell a message from a reply.
    #[inline]
    pub(crate) fn is_in_subscriber_mode(&self) -> bool {
        !self.subscriptions.is_empty() && self.protocol == Protocol::Resp2
    }

    /// Whether CLIENT TRACKING is in effect.
    pub(crate) fn tracks(&self) -> bool {
        self.tracking.as_deref().is_some_and(Tracking::is_on)
    }

    /// The reply to CLIENT GETREDIR.
    pub(crate) fn redirect_number(&self) -> i64 {
        self.tracking.as_deref().map_or(-1, Tracking::redirect_number)
    }

    /// The CLIENT ID, if a script must report the keys that it reads in addition to the declared ones.
    pub(crate) fn script_tracker(&self) -> Option<u64> {
        self.tracking
            .as_ref()?
            .records_reads()
            .then_some(self.identity.number)
    }

    /// Shows a command to the hot key sampler and the monitors. Called when it has begun, or was queued for EXEC.
    /// `is_ordered` says whether it must take effect after an earlier command whose reply the client has yet to get.
    #[inline]
    pub(super) fn observe(&mut self, args: &Args, is_ordered: bool, ctx: &ClientContext<'_>) {
        if self.diagnosis.samples_next() {
            let earlier = self.diagnosis.take_before_sample().filter(|_| is_ordered);
            ctx.node
                .diagnosis
                .sample(args, &self.routing, &self.transaction, earlier, ctx.wall_ms);
        }
        if self.diagnosis.will_sample() {
            self.diagnosis.note_before_sample(args, &self.routing);
        }
        if ctx.node.diagnosis.is_monitored() {
            let database = ctx.node.numbering.shown(self.routing.database);
            ctx.node
                .diagnosis
                .feed_monitors(args, database, &self.identity.peer, ctx.wall_ms);
        }
    }

    /// Drops what was obtained for a postponed command, which has now run.
    pub(super) fn end_postponed(&mut self) {
        self.diagnosis.forget_totals();
        self.auth.forget_hash();
        self.code.end_command();
    }
}
