//! Work that a session (a connection's state) cannot do by itself, and asks its driver (the server's event loop) to do.
//!
//! Examples are hashing a password, listing the clients of all nodes and registering a subscription. The session appends a
//! [`PendingAction`] to a list that the driver empties after every call. If the action has a reply, the driver passes it back
//! through one of the session's `complete_*` methods, and no later command of the connection runs before that.

use quorate_acl::{Change, Digest};
use quorate_api::Refusal;
use quorate_model_redis::KeyEvents;
use quorate_proto::{ClientsQuery, Topic};
use quorate_store::RequestId;

use super::context::NodeCommand;
use super::reply_queue::Entry;
use super::{ClientContext, ClientSession};
use crate::commands::tracking::TrackingPendingAction;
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
        let entry_id = self.replies.push(Entry::Node(self.protocol));
        self.pending_actions.push(action(self.request_id(entry_id)));
        self.order.run_alone();
    }

    /// Takes the node's reply to a [`NodeCommand`]. The driver calls [`ClientSession::process`] afterwards, because
    /// later commands may have waited for this one.
    pub fn complete_node_command(&mut self, id: RequestId, value: RespValue) {
        self.complete_pending_action(id, |writer| value.write(writer));
    }

    /// Leaves a QUORATE subcommand to the driver.
    pub(crate) fn send_to_node(&mut self, ctx: &mut ClientContext<'_>, args: &Args) {
        let entry_id = self.replies.push(Entry::Node(self.protocol));
        let args = args.bytes_from(0).collect();
        ctx.node_commands.push(NodeCommand {
            id: self.request_id(entry_id),
            args,
        });
    }

    /// Has the driver put a query to the sessions of this node, or of all nodes, and reply with the result.
    pub(crate) fn ask_clients(&mut self, query: ClientsQuery, is_for_all_nodes: bool) {
        self.send_pending_action(|id| PendingAction::Clients {
            id,
            query,
            is_for_all_nodes,
        });
    }
}
