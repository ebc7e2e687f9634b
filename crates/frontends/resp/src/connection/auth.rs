//! Authentication and authorization: which user a connection is logged in as, and the permission check before each
//! command.
//!
//! Users are replicated state, of which each node has a copy. While the node cannot be sure that its copy is current,
//! commands wait; if it is cut off for too long, they are refused. Password hashing is slow, so the driver (the
//! server's event loop) does it on another thread and the login command is then run again.

use quorate_acl::{Change, Digest, Login, Origin, SlowHash};
use quorate_api::{Access, Admission, Attempt, CUT_OFF, Denied, Forbidden, Reach, Refusal};
use quorate_store::{RequestId, Standing};

use super::input::Stage;
use super::{ClientContext, ClientSession, NodeView, PendingAction};
use crate::commands::once;
use crate::commands::permissions::{self, Refused};
use crate::commands::table::CommandSpec;
use crate::failure::Text;
use crate::wire::Args;

/// How to reply to a change of users if it succeeds.
#[derive(Debug, Default)]
pub(crate) enum Success {
    #[default]
    Ok,
    /// With the number of named users that existed.
    Count,
    Text(String),
    /// Not yet: the command is postponed, and runs again.
    Resume,
}

/// The authentication state of a connection.
#[derive(Debug, Default)]
pub(crate) struct LoginState {
    login: Option<Login>,
    origin: Origin,
    /// The password hash that the driver has computed. The postponed login command is run again with it.
    hash: Option<SlowHash>,
    success: Success,
}

impl LoginState {
    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    pub(crate) fn user_name(&self) -> &[u8] {
        self.login
            .as_ref()
            .map_or(quorate_acl::DEFAULT, |login| login.user().name())
    }

    pub(crate) fn log_out(&mut self) {
        self.login = None;
    }

    pub(super) fn forget_hash(&mut self) {
        self.hash = None;
    }
}

impl ClientSession {
    /// Tells the session what its connection proves about the client, before any input. This ends an earlier login.
    pub fn set_origin(&mut self, origin: Origin) {
        self.client.auth.origin = origin;
        self.client.auth.log_out();
    }

    /// Whether the client can be served without a password.
    pub(super) fn needs_no_password(&self, access: &Access) -> bool {
        Login::without_password(&access.users, &self.client.auth.origin).is_some()
    }

    /// Logs a new connection in, if it needs no password.
    pub fn log_in_by_default(&mut self, access: &Access) {
        if self.client.auth.login.is_none() && access.standing == Standing::Current && !self.ended() {
            self.client.auth.login = Login::without_password(&access.users, &self.client.auth.origin);
        }
    }

    /// Whether the connection is logged in.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        self.client.auth.login.is_some()
    }

    /// Re-evaluates the login. The driver calls this whenever the node's [`Access`] has changed. Returns whether the
    /// session now has work to do.
    pub fn users_changed(&mut self, access: &Access) -> bool {
        if let Some(before) = self.client.auth.login.take() {
            self.client.auth.login = before.under(&access.users);
            match &self.client.auth.login {
                Some(now) if now.user() == before.user() => {}
                Some(now) if self.client.subscriptions.are_allowed(now.user()) => {
                    self.client.transaction.recheck_at_exec()
                }
                _ => {
                    self.order.drop_waiting();
                    self.input.reach(Stage::EndedByServer);
                }
            }
        }
        self.release() || self.ended()
    }

    /// Lets a command that is held back try again. The driver calls this when a [`Pause`](crate::Pause) has ended.
    /// Returns whether there was such a command.
    pub fn release(&mut self) -> bool {
        std::mem::take(&mut self.order.is_held)
    }

    /// Ends the session if a command is paused, because its client has gone. The client may have sent the command again
    /// on a new connection.
    pub(crate) fn abandon_paused(&mut self, node: &NodeView) {
        if node.pause.is_some() && self.order.has_waiting() && self.release() {
            self.order.drop_waiting();
            self.end();
        }
    }

    /// Resumes a login with its password hash. `None` means that the node refuses to hash because it has too many
    /// logins.
    pub fn complete_login(&mut self, id: RequestId, hash: Option<SlowHash>, ctx: &mut ClientContext<'_>) {
        self.client.auth.hash = hash;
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

    /// Replies to a change of users. `changed` is the number of named users that existed, or an error text.
    pub fn complete_change(
        &mut self,
        id: RequestId,
        changed: Result<usize, String>,
        ctx: &mut ClientContext<'_>,
    ) {
        let success = std::mem::take(&mut self.client.auth.success);
        if matches!((&changed, &success), (Err(_), Success::Resume)) {
            self.order.drop_waiting();
        }
        self.complete_pending_action(id, |writer| match (changed, success) {
            (Err(text), _) => writer.error(text.as_bytes()),
            (Ok(_), Success::Resume) => {}
            (Ok(_), Success::Ok) => writer.ok(),
            (Ok(found), Success::Count) => writer.int(found as i64),
            (Ok(_), Success::Text(text)) => writer.bulk(text.as_bytes()),
        });
        self.process(ctx);
    }

    pub(crate) fn send_change(&mut self, change: Change, success: Success) {
        let by = self.client.who();
        self.client.auth.success = success;
        self.send_pending_action(|id| PendingAction::Change { id, change, by });
    }

    /// Changes the users, and then runs the command again. If the change fails, its error is the command's reply.
    pub(crate) fn change_first(&mut self, change: Change, args: &Args) {
        self.send_change(change, Success::Resume);
        self.order.postpone(args);
    }

    /// Returns true if the login has succeeded. Otherwise the command has been answered with an error, or is run again
    /// when the password is hashed.
    pub(crate) fn log_in(
        &mut self,
        name: &[u8],
        password: &[u8],
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> bool {
        let LoginState { hash, origin, .. } = &mut self.client.auth;
        match ctx.node.access.log_in(name, hash.take(), origin, ctx.wall_ms) {
            Attempt::Accepted(login) => {
                self.client.auth.login = Some(login);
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
                self.order.postpone(args);
            }
            Attempt::Rejected(denied) => {
                self.note_refusal("auth", args.get(0), name, args, ctx);
                self.reply(|writer| writer.error(denied.to_string().as_bytes()));
            }
        }
        false
    }

    /// Returns whether a command may run now. If not, it has been refused or postponed.
    #[inline]
    pub(crate) fn admit(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> bool {
        let is_free = self.client.auth.login().is_some_and(Login::allows_all);
        is_free && ctx.node.access.standing == Standing::Current && ctx.node.pause.is_none()
            || self.examine(spec, args, ctx)
    }

    /// The full check of `admit`, for restricted users, and while the users are unconfirmed or clients are paused.
    fn examine(&mut self, spec: &'static CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> bool {
        let refused = match ctx.node.access.admission() {
            Ok(Admission::Later) => return self.hold(args),
            Err(_) if spec.has_flag("write") => {
                Err(format!("NOTAPPLIED {CUT_OFF}; the write was not applied").into())
            }
            Err(denied) if !spec.sets_context || !self.is_logged_in() => Err(denied.to_string().into()),
            _ => self.check_permissions(spec, args, self.client.transaction.is_open(), ctx),
        };
        let Err(text) = refused else {
            let pause = ctx
                .node
                .pause
                .filter(|_| !self.executing.is_nested && !self.client.is_sentinel);
            return !pause.is_some_and(|pause| pause.stops(spec, args, &self.client.transaction))
                || self.hold(args);
        };
        self.client.transaction.fail();
        if spec.name == "once" && once::is_of_exec(args) {
            self.client.transaction.end();
        }
        let text = self.client.transaction.malformed(args, text);
        self.reply(|writer| writer.error(&text));
        false
    }

    /// Postpones a command until [`ClientSession::release`]. Returns false, since it may not run now.
    fn hold(&mut self, args: &Args) -> bool {
        self.order.postpone(args);
        self.order.is_held = true;
        false
    }

    /// Checks that the connection's user may run a command, which may be [nested](permissions::check_nested) in a transaction.
    /// The error is the text of the reply.
    pub(crate) fn check_permissions(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        is_nested: bool,
        ctx: &ClientContext<'_>,
    ) -> Result<(), Text> {
        // DEBUG is refused for every user, with an error of its own.
        if spec.name == "debug" {
            return Ok(());
        }
        let Some(login) = &self.client.auth.login else {
            return if spec.has_flag("no_auth") {
                Ok(())
            } else {
                Err(ctx
                    .node
                    .access
                    .demand_login(&self.client.auth.origin)
                    .to_string()
                    .into())
            };
        };
        let checked = permissions::check(login.user(), spec, args).and_then(|()| match is_nested {
            true => permissions::check_nested(login.user(), spec),
            false => Ok(()),
        });
        let forbidden = match checked {
            Ok(()) => return Ok(()),
            Err(Refused::SortOption(option)) => {
                return Err(format!(
                    "ERR {option} option of SORT denied due to insufficient ACL permissions."
                )
                .into());
            }
            Err(Refused::Denied(denial, object)) => Forbidden { denial, object },
        };
        Err(self.forbid(&forbidden, args, ctx))
    }

    /// Checks that the connection's user has what a command on ordered keys needs besides its rules. The commands call this
    /// themselves, so that `admit` need not look at those of a user who may run all. The error is the text of the reply.
    pub(crate) fn check_reach(
        &mut self,
        reach: Reach,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> Result<(), Text> {
        let Some(login) = &self.client.auth.login else {
            return Err(Denied::NoLogin.to_string().into());
        };
        let checked = (ctx.node.access).authorize_reach(login.user(), reach, ctx.node.cluster_version);
        checked.map_err(|forbidden| self.forbid(&forbidden, args, ctx))
    }

    /// Records a refused command, and returns the text of its reply.
    fn forbid(&mut self, forbidden: &Forbidden, args: &Args, ctx: &ClientContext<'_>) -> Text {
        let user = self.client.auth.user_name().to_vec();
        self.note_refusal(forbidden.reason(), &forbidden.object, &user, args, ctx);
        [
            &b"NOPERM "[..],
            &permissions::explain(&user, forbidden.denial, &forbidden.object),
        ]
        .concat()
    }

    /// Records a refused login or command in the ACL log.
    fn note_refusal(
        &mut self,
        reason: &'static str,
        object: &[u8],
        user: &[u8],
        args: &Args,
        ctx: &ClientContext<'_>,
    ) {
        let context = if self.client.transaction.is_open() || self.executing.is_nested {
            "multi"
        } else {
            "toplevel"
        };
        let client = self.describe(Some(args), ctx);
        let refusal = Refusal::new(reason, context, [object, user, client.trim_end().as_bytes()]);
        self.pending_actions.push(PendingAction::Refused {
            refusal,
            peer: self.peer().to_owned(),
        });
    }
}
