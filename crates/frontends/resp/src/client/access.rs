//! Who a connection is, and the check before each command.

use std::sync::Arc;

use quorate_acl::{Change, Digest, Login, SlowHash};
use quorate_api::{Access, Admission, Attempt, CUT_OFF, Denied, Forbidden, Refusal};
use quorate_proto::{ClientsQuery, Topic};
use quorate_store::kv::KeyEvents;
use quorate_store::{RequestId, Standing};

use super::failure::Text;
use super::input::Stage;
use super::rights::{self, Refused};
use super::ring::Entry;
use super::table::CommandSpec;
use super::tracking::TrackingPendingAction;
use super::{ClientContext, ClientSession, client_command, encoded, once};
use crate::wire::{Args, Writer};

/// What a session leaves to its node.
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
    /// Change the users, and call [`ClientSession::complete_change`]. `by` is for the audit.
    Change {
        id: RequestId,
        change: Change,
        by: String,
    },
    /// Note that the client at `peer` was refused.
    Refused { refusal: Refusal, peer: String },
    /// Reply with the newest refusals, by [`ClientSession::complete_pending_action`].
    Log { id: RequestId, most: usize },
    /// Forget them.
    ResetLog,
    /// Put a question to the sessions of this node or of all, by [`ClientSession::answer`]. Reply by
    /// [`reply_about_clients`](super::reply_about_clients), or with the survey.
    Clients {
        id: RequestId,
        query: ClientsQuery,
        is_for_all_nodes: bool,
    },
    /// Call [`ClientSession::complete_totals`] with those of all workers.
    Totals { id: RequestId },
    /// A connection's subscription begins or ends.
    Subscription {
        connection: u32,
        topic: Topic,
        is_on: bool,
    },
    /// Reply by [`describe_audience`](super::describe_audience).
    Audience { id: RequestId, args: Args },
    /// Set `notify-keyspace-events`, and go on as for `Confirm`.
    KeyEvents { id: RequestId, events: KeyEvents },
    /// Give the store an `Input::Confirm`, and its outcome to [`ClientSession::complete`].
    Confirm { id: RequestId },
    /// For a client that tracks keys.
    Tracking(TrackingPendingAction),
}

/// The reply to a change of users that succeeds.
#[derive(Debug, Default)]
pub(super) enum Success {
    #[default]
    Ok,
    /// How many of the named users there were.
    Count,
    Text(String),
}

/// A session's part in all this.
#[derive(Debug, Default)]
pub(super) struct Visitor {
    pub(super) login: Option<Login>,
    /// A command waits until the users are confirmed.
    pub(super) is_held: bool,
    /// The hash for the login that waits, which is run again with it.
    pub(super) hash: Option<SlowHash>,
    success: Success,
    pending_actions: Vec<PendingAction>,
}

impl ClientSession {
    /// Logs a new connection in as the default user, if that needs no password.
    pub fn greet(&mut self, access: &Access) {
        if self.visitor.login.is_none() && access.standing == Standing::Current && !self.ended() {
            self.visitor.login = Login::without_password(&access.users);
        }
    }

    /// Whether the connection has a user.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        self.visitor.login.is_some()
    }

    /// The driver calls this whenever the node's [`Access`] has changed. Returns whether the session has work now.
    pub fn users_changed(&mut self, access: &Access) -> bool {
        if let Some(before) = self.visitor.login.take() {
            self.visitor.login = before.under(&access.users);
            match &self.visitor.login {
                Some(now) if now.user() == before.user() => {}
                Some(_) if self.may_listen() => self.doubt_transaction(),
                _ => {
                    self.order.drop_waiting();
                    self.input.reach(Stage::EndedByServer);
                }
            }
        }
        std::mem::take(&mut self.visitor.is_held) || self.ended()
    }

    /// What the session leaves to the node. The driver takes it out after every call.
    pub fn pending_actions(&mut self) -> &mut Vec<PendingAction> {
        &mut self.visitor.pending_actions
    }

    /// Replies to the command of a pending action. The driver calls [`ClientSession::process`] afterwards.
    pub fn complete_pending_action(&mut self, id: RequestId, write: impl FnOnce(&mut Writer<'_>)) {
        if let Some(entry) = self.ring.get_mut(id.0 as u32)
            && let Entry::Node(protocol) = *entry
        {
            let reply = encoded(protocol, write);
            let bytes = reply.len();
            *entry = Entry::Encoded(reply);
            self.ring.add_bytes(id.0 as u32, bytes);
            self.drain();
        }
    }

    /// Goes on with a login. `None`: the node will not hash its password.
    pub fn complete_login(&mut self, id: RequestId, hash: Option<SlowHash>, ctx: &mut ClientContext<'_>) {
        self.visitor.hash = hash;
        if hash.is_none() {
            self.order.drop_waiting();
        }
        self.complete_pending_action(id, |writer| {
            if hash.is_none() {
                writer.error(Denied::TooManyLogins.to_string().as_bytes());
            }
        });
        self.process(ctx);
    }

    /// Replies to a change of users: with how many of the named ones there were, or an error.
    pub fn complete_change(
        &mut self,
        id: RequestId,
        changed: Result<usize, String>,
        ctx: &mut ClientContext<'_>,
    ) {
        let success = std::mem::take(&mut self.visitor.success);
        self.complete_pending_action(id, |writer| match (changed, success) {
            (Err(text), _) => writer.error(text.as_bytes()),
            (Ok(_), Success::Ok) => writer.ok(),
            (Ok(found), Success::Count) => writer.int(found as i64),
            (Ok(_), Success::Text(text)) => writer.bulk(text.as_bytes()),
        });
        self.process(ctx);
    }

    /// Leaves the reply to the node. No later command runs before it.
    pub(super) fn send_pending_action(&mut self, pending_action: impl FnOnce(RequestId) -> PendingAction) {
        let number = self.ring.push(Entry::Node(self.protocol));
        self.visitor
            .pending_actions
            .push(pending_action(self.request_id(number)));
        self.order.run_alone();
    }

    pub(super) fn send_change(&mut self, change: Change, success: Success) {
        let by = self.who();
        self.visitor.success = success;
        self.send_pending_action(|id| PendingAction::Change { id, change, by });
    }

    /// Logs in, and returns true. Otherwise the command has its reply, or is run again when the password is hashed.
    pub(super) fn log_in(
        &mut self,
        name: &[u8],
        password: &[u8],
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> bool {
        match ctx
            .node
            .access
            .log_in(name, self.visitor.hash.take(), ctx.wall_ms)
        {
            Attempt::Accepted(login) => {
                self.visitor.login = Some(login);
                return true;
            }
            Attempt::NeedsHash => {
                let host = self
                    .peer()
                    .rsplit_once(':')
                    .map_or("", |(host, _)| host)
                    .to_owned();
                let (user, password) = (name.to_vec(), Digest::of(password));
                self.send_pending_action(|id| PendingAction::Login {
                    id,
                    host,
                    user,
                    password,
                });
                self.order.put_off(args);
            }
            Attempt::Rejected => {
                self.note_refusal("auth", args.get(0), name, args, ctx);
                self.reply(|writer| writer.error(Denied::WrongPassword.to_string().as_bytes()));
            }
        }
        false
    }

    /// Whether a command may run now. Otherwise it has its reply, or waits.
    #[inline]
    pub(super) fn admit(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> bool {
        let is_free = self.visitor.login.as_ref().is_some_and(Login::allows_all);
        is_free && ctx.node.access.standing == Standing::Current || self.examine(spec, args, ctx)
    }

    fn examine(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> bool {
        let refused = match ctx.node.access.admission() {
            Ok(Admission::Later) => {
                self.order.put_off(args);
                self.visitor.is_held = true;
                return false;
            }
            Err(_) if spec.has_flag("write") => {
                Err(format!("NOTAPPLIED {CUT_OFF}; the write was not applied").into())
            }
            Err(denied) if !spec.sets_context || !self.is_logged_in() => Err(denied.to_string().into()),
            _ => self.judge(spec, args, ctx),
        };
        let Err(text) = refused else { return true };
        self.void_transaction();
        if spec.name == "once" && once::is_of_exec(args) {
            self.end_transaction();
        }
        let text = self.malformed(args, text);
        self.reply(|writer| writer.error(&text));
        false
    }

    /// The error reply, if the connection's user may not run a command.
    pub(super) fn judge(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> Result<(), Text> {
        // It is refused to everybody, in its own words.
        if spec.name == "debug" {
            return Ok(());
        }
        let Some(login) = &self.visitor.login else {
            return if spec.has_flag("no_auth") {
                Ok(())
            } else {
                Err(Denied::NoLogin.to_string().into())
            };
        };
        let forbidden = match rights::judge(login.user(), spec, args) {
            Ok(()) => return Ok(()),
            Err(Refused::SortOption(option)) => {
                return Err(format!(
                    "ERR {option} option of SORT denied due to insufficient ACL permissions."
                )
                .into());
            }
            Err(Refused::Denied(denial, object)) => Forbidden { denial, object },
        };
        let user = Arc::clone(login.user());
        self.note_refusal(forbidden.reason(), &forbidden.object, user.name(), args, ctx);
        Err(Denied::Forbidden(forbidden).to_string().into())
    }

    fn note_refusal(
        &mut self,
        reason: &'static str,
        object: &[u8],
        user: &[u8],
        args: &Args,
        ctx: &ClientContext<'_>,
    ) {
        let context = if self.transaction.is_some() {
            "multi"
        } else {
            "toplevel"
        };
        let client = client_command::describe(self, Some(args), ctx);
        let refusal = Refusal::new(reason, context, [object, user, client.trim_end().as_bytes()]);
        self.visitor.pending_actions.push(PendingAction::Refused {
            refusal,
            peer: self.peer().to_owned(),
        });
    }

    pub(super) fn user_name(&self) -> &[u8] {
        self.visitor
            .login
            .as_ref()
            .map_or(quorate_acl::DEFAULT, |login| login.user().name())
    }

    pub(super) fn who(&self) -> String {
        quorate_api::who(self.user_name(), self.peer())
    }
}
