//! Work that a session (a connection's state) cannot do by itself, and asks its driver (the server's event loop) to do.
//!
//! Examples are hashing a password, listing the clients of all nodes and registering a subscription. The session appends a
//! [`PendingAction`] to a list that the driver empties after every call. If the action has a reply, the driver passes it back
//! through one of the session's `complete_*` methods, and no later command of the connection runs before that.
//! The exception is consecutive SUBSCRIBEs, which share one confirmation.

use quorate_acl::{Change, Digest};
use quorate_api::Refusal;
use quorate_model_redis::KeyEvents;
use quorate_proto::{ClientFilter, ClientsQuery, Topic};
use quorate_store::RequestId;

use super::reply_queue::Entry;
use super::{ClientContext, ClientSession, CommandContext};
use crate::commands::blocking::Blocking;
use crate::commands::client::{filters, kill, reply_about_clients};
use crate::commands::diagnosis::totals::Totals;
use crate::commands::pubsub;
use crate::commands::tracking::{Redirect, TrackingPendingAction};
use crate::wire::{Args, RespValue, Writer, encoded};

/// Work that a session asks its driver to do.
#[derive(Debug)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum PendingAction {
    /// Hash a password that came from `host`, and call [`ClientSession::complete_login`].
    Login {
        id: RequestId,
        host: String,
        user: Vec<u8>,
        password: Digest,
    },
    /// Change the users, and call [`ClientSession::complete_change`]. `by` names the client for the audit log.
    Change {
        id: RequestId,
        change: Change,
        by: String,
    },
    /// Record in the ACL log that the client at `peer` was refused.
    Refused { refusal: Refusal, peer: String },
    /// Reply with the newest `most` entries of the ACL log, through [`ClientSession::complete_pending_action`].
    Log { id: RequestId, most: usize },
    /// Clear the ACL log.
    ResetLog,
    /// Put a query to the sessions of this node or of all nodes, through [`ClientSession::answer`]. Call
    /// [`ClientSession::complete_clients`], or reply with the result of the survey.
    Clients {
        id: RequestId,
        query: ClientsQuery,
        is_for_all_nodes: bool,
    },
    /// Sum the counters of all workers, and call [`ClientSession::complete_totals`].
    Totals { id: RequestId },
    /// Register or remove a subscription of a connection.
    Subscription {
        connection: u32,
        topic: Topic,
        is_on: bool,
    },
    /// Reply to a PUBSUB command with [`describe_audience`](crate::describe_audience).
    Audience { id: RequestId, args: Args },
    /// Set `notify-keyspace-events`, then proceed as for `Confirm`.
    KeyEvents { id: RequestId, events: KeyEvents },
    /// Give the store an `Input::Confirm`, which waits until the cluster knows of this node's subscriptions. Pass its
    /// outcome to [`ClientSession::complete`].
    Confirm { id: RequestId },
    /// An action for client-side caching (CLIENT TRACKING).
    Tracking(TrackingPendingAction),
}

impl ClientSession {
    /// The actions that the driver is to carry out. It empties the list after every call into the session.
    pub fn pending_actions(&mut self) -> &mut Vec<PendingAction> {
        &mut self.pending_actions
    }

    /// Replies to the command of a pending action. The driver calls [`ClientSession::process`] afterwards.
    pub fn complete_pending_action(&mut self, id: RequestId, write: impl FnOnce(&mut Writer<'_>)) {
        if let Some(entry) = self.replies.get_mut(id.0 as u32)
            && let Entry::Node(protocol) = *entry
        {
            let reply = encoded(protocol, write);
            let bytes = reply.len();
            *entry = Entry::Encoded(reply);
            self.replies.add_bytes(id.0 as u32, bytes);
            self.drain();
        }
    }

    /// Leaves the command's reply to the driver. No later command runs before that reply.
    pub(crate) fn send_pending_action(&mut self, action: impl FnOnce(RequestId) -> PendingAction) {
        let entry_id = self.replies.push(Entry::Node(self.client.protocol));
        self.pending_actions.push(action(self.request_id(entry_id)));
        self.order.run_alone();
    }

    /// Takes the node's reply to a `NodeCommand`. The driver calls [`ClientSession::process`] afterwards, because
    /// later commands may have waited for this one.
    pub fn complete_node_command(&mut self, id: RequestId, value: RespValue) {
        self.complete_pending_action(id, |writer| value.write(writer));
    }

    /// Applies the query of a [`PendingAction::Clients`](crate::PendingAction::Clients) to this connection.
    /// If the connection matches, returns its line for the reply.
    pub fn answer(&mut self, query: &ClientsQuery, ctx: &mut ClientContext<'_>) -> Option<String> {
        let is_found = match query {
            ClientsQuery::List { ids, subscribes } => {
                !self.ended()
                    && (ids.is_empty() || ids.binary_search(&self.client.identity.number).is_ok())
                    && *subscribes != Some(self.client.subscriptions.is_empty())
            }
            ClientsQuery::Unblock { client, with_error } => {
                *client == self.client.identity.number && self.unblock(*with_error, ctx)
            }
            ClientsQuery::Kill { filter, .. } => return self.end_if(filter, ctx).then(|| "\n".into()),
            ClientsQuery::Matching { conditions, killer } => {
                let line = self.describe(None, ctx);
                if !filters::selects(conditions, &self.client, &line) {
                    return None;
                }
                return match killer {
                    Some(_) => self.end_if(&ClientFilter::default(), ctx).then(|| "\n".into()),
                    None => (!self.ended()).then_some(line),
                };
            }
            ClientsQuery::Monitor
            | ClientsQuery::Survey(_)
            | ClientsQuery::Pause { .. }
            | ClientsQuery::Unpause
            | ClientsQuery::RunningFunction => false,
        };
        is_found.then(|| self.describe(None, ctx))
    }

    /// Finishes the command of a [`PendingAction::Clients`](crate::PendingAction::Clients), given the lines that the
    /// nodes have answered with.
    pub fn complete_clients(
        &mut self,
        id: RequestId,
        query: &ClientsQuery,
        lines: &str,
        ctx: &mut ClientContext<'_>,
    ) {
        if *query == ClientsQuery::RunningFunction {
            self.client.diagnosis.take_running_functions(lines);
        }
        self.complete_pending_action(id, |writer| reply_about_clients(query, lines, writer));
        self.process(ctx);
    }

    /// Handles a CLIENT UNBLOCK from another client. Returns whether this connection was blocked.
    fn unblock(&mut self, with_error: bool, ctx: &mut ClientContext<'_>) -> bool {
        if !self.is_blocked() {
            return false;
        }
        self.drive_blocked(ctx, |command, ctx| command.unblock(with_error, ctx));
        if !self.is_blocked() {
            self.advance(ctx);
        }
        true
    }

    /// Ends the session if it matches the filter of a CLIENT KILL. Returns whether it matches.
    fn end_if(&mut self, filter: &ClientFilter, ctx: &mut ClientContext<'_>) -> bool {
        // A session that has ended still counts while its replies take memory.
        let is_gone = self.closing() && self.output.is_empty();
        if is_gone || !kill::selects(filter, &self.client, ctx.node, ctx.wall_ms) {
            return false;
        }
        self.order.drop_waiting();
        self.end();
        self.drive_blocked(ctx, Blocking::hang_up);
        true
    }

    /// Resumes the command of a [`PendingAction::Totals`].
    pub fn complete_totals(&mut self, id: RequestId, totals: Totals, ctx: &mut ClientContext<'_>) {
        self.client.diagnosis.set_totals(totals);
        self.complete_pending_action(id, |_| ());
        self.process(ctx);
    }

    /// Resumes a CLIENT TRACKING ON with REDIRECT, given the target if it was found. The driver calls
    /// [`ClientSession::process`] afterwards.
    pub fn complete_redirect(&mut self, id: RequestId, found: Option<Redirect>) {
        let Some(tracking) = &mut self.client.tracking else {
            return;
        };
        if let Some(target) = found {
            return self
                .pending_actions
                .push(PendingAction::Tracking(tracking.redirect_to(target, id)));
        }
        tracking.withdraw();
        self.client.tracking.take_if(|tracking| !tracking.is_on());
        self.complete_pending_action(id, |writer| {
            writer.error(b"ERR The client ID you want redirect to does not exist on this node");
        });
    }

    /// Adds an action that has no reply. A waiting `Confirm` stays last, because it confirms only the actions before it.
    pub(super) fn notify(&mut self, action: PendingAction) {
        let index = self.pending_actions.len() - usize::from(self.has_unsent_confirmation());
        self.pending_actions.insert(index, action);
    }

    /// Whether a command is a SUBSCRIBE that the confirmation of an earlier one can still cover.
    #[cold]
    pub(super) fn can_share_confirmation(&self, args: &Args) -> bool {
        pubsub::is_subscribe(args) && self.has_unsent_confirmation()
    }

    fn has_unsent_confirmation(&self) -> bool {
        matches!(self.pending_actions.last(), Some(PendingAction::Confirm { .. }))
    }

    /// Finishes a SUBSCRIBE, CLIENT TRACKING ON or change of `notify-keyspace-events`, of which the cluster now knows.
    #[cold]
    pub(super) fn complete_confirmation(&mut self, id: RequestId, ctx: &mut ClientContext<'_>) {
        if let Some(tracking) = &mut self.client.tracking {
            tracking.confirm(self.client.auth.login());
        }
        let has_replies = pubsub::take_confirmation(&mut CommandContext::new(self, ctx));
        self.complete_pending_action(id, |writer| {
            if !has_replies {
                writer.ok();
            }
        });
    }
}
