//! The part of a worker's event loop (the reactor) that handles ACL users: it adopts changes of the replicated users,
//! checks passwords, submits changes, and keeps `ACL LOG`. It also adopts reloaded certificates and logs security warnings.
//!
//! A session (a client connection's state) leaves work that it cannot do itself as a *pending action*. Those that concern
//! the whole node are dispatched here. The *standing* of the users says whether this node's copy is known to be current.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use quorate_acl::{Change, SlowHash};
use quorate_resp::{ClientSession, PendingAction, Refusal};
use quorate_store::{RequestId, Standing};
use quorate_worker::Driver as _;

use super::Reactor;
use crate::run::RunError;
use crate::users::changes::ChangeRequest;
use crate::users::logins::{Arrival, Checked, Credentials};
use crate::{calls, exposure};

impl Reactor {
    /// Adopts the store's users if they, or their standing, have changed. Must run after the clock is read and before
    /// the commands that arrived earlier (U1).
    #[inline]
    pub(super) fn follow_users(&mut self) -> Result<(), RunError> {
        let copy = self.store.users();
        let standing = copy.standing(self.times.mono_us);
        if (copy.get().edition.change, standing)
            == (self.users.last_change(), self.view.view().access.standing)
        {
            return Ok(());
        }
        self.adopt_users()
    }

    pub(super) fn adopt_users(&mut self) -> Result<(), RunError> {
        let is_first = self.worker().is_first();
        let (copy, access) = (self.store.users(), self.view.access());
        if copy.came_late() && self.users.last_change() == 0 {
            // These clients were admitted without a login before the users were known (U3).
            tracing::info!(
                clients = self.connections.open(),
                "the cluster has users: all clients must connect anew"
            );
            self.connections.close_all(self.poller.registry());
        }
        access.users = self.users.adopt(copy.get()).ok_or(RunError::Users)?;
        let before = std::mem::replace(&mut access.standing, copy.standing(self.times.mono_us));
        match (before == Standing::CutOff, access.standing == Standing::CutOff) {
            _ if !is_first => {}
            (false, true) => tracing::warn!(
                "neither the controller nor half of the stores confirm the users: clients are refused; check this \
                 node's connections to its peers"
            ),
            (true, false) => tracing::info!("the users are confirmed: clients are served again"),
            _ => {}
        }
        if is_first {
            *self.publisher.shared().users() = Some(access.users.clone());
        }
        self.connections.users_changed(access);
        self.run_calls()?;
        self.run_changes()
    }

    /// Carries out a pending action: work that a session cannot do by itself.
    pub(super) fn run_pending_action(&mut self, action: PendingAction) -> Result<(), RunError> {
        let wall_ms = self.times.wall_ms;
        match action {
            // `ACL LOG` covers the whole node, so the first worker keeps it.
            PendingAction::ResetLog | PendingAction::Log { .. } if !self.worker().is_first() => {
                self.ask(0, |first| first.run_pending_action(action))
            }
            PendingAction::Login {
                id,
                host,
                user,
                password,
            } => self.check_password(id, host, (user, password))?,
            PendingAction::Change { id, change, by } => self.begin_change(id, change, by),
            PendingAction::Refused { refusal, peer } => self.note_refusal(refusal, peer)?,
            PendingAction::ResetLog => self.users.forget_refusals(),
            PendingAction::Log { id, most } => {
                let refusals = self.users.refusals().clone();
                self.end_pending_action(id, move |writer| refusals.write(most, wall_ms, writer))?;
            }
            PendingAction::Clients {
                id,
                query,
                is_for_all_nodes,
            } => self.ask_about_clients(id, query, is_for_all_nodes)?,
            PendingAction::Totals { id } => {
                self.on_worker(0, move |first| first.gather_totals(id, &Default::default()))?
            }
            PendingAction::Subscription { .. }
            | PendingAction::Audience { .. }
            | PendingAction::KeyEvents { .. }
            | PendingAction::Confirm { .. }
            | PendingAction::Tracking(_) => unreachable!("quorate-worker carries out {action:?}"),
        }
        Ok(())
    }

    /// Starts a change of the users for a command or a typed call.
    pub(super) fn begin_change(&self, id: RequestId, change: Change, by: String) {
        let deadline_us = self.times.mono_us + u64::from(self.config.request_timeout_ms) * 1000;
        self.users.begin_change(ChangeRequest {
            change,
            id: Some(id),
            deadline_us,
            by,
        });
    }

    /// Records a refusal in `ACL LOG`, which the first worker keeps for the whole node.
    pub(super) fn note_refusal(&mut self, refusal: Refusal, client: String) -> Result<(), RunError> {
        self.on_worker(0, move |first| {
            first
                .users
                .note_refusal(refusal, &client, first.times.wall_ms, &mut first.counters);
            Ok(())
        })
    }

    /// Starts checking a password. The first worker checks all of them, because the login limits apply to the whole
    /// node.
    pub(super) fn check_password(
        &mut self,
        id: RequestId,
        host: String,
        (user, password): Credentials,
    ) -> Result<(), RunError> {
        self.on_worker(0, move |first| {
            let salt = first.view.view().access.users.salt(&user);
            let credentials = (user, password, salt);
            match first
                .users
                .begin_login(id, &host, credentials, first.times.mono_us, &mut first.counters)
            {
                Arrival::Known(hash) => first.end_login(id, Some(hash)),
                Arrival::Waits => Ok(()),
                Arrival::TooMany => first.end_login(id, None),
            }
        })
    }

    fn end_login(&mut self, id: RequestId, hash: Option<SlowHash>) -> Result<(), RunError> {
        if let Some(worker) = calls::worker_of(id) {
            return self.on_worker(worker, move |worker| {
                worker.calls.hashed(id, hash);
                worker.run_calls()
            });
        }
        self.on_worker(self.worker_of(id), move |worker| {
            worker.complete(id, |session, context| session.complete_login(id, hash, context));
            Ok(())
        })
    }

    /// Continues the logins and user changes whose passwords have been hashed.
    pub(super) fn take_hashes(&mut self) -> Result<(), RunError> {
        let Some(logins) = self.users.take_hashes(self.times) else {
            return Ok(());
        };
        for (hash, checked) in logins {
            self.end_logins(hash, checked)?;
        }
        self.run_changes()
    }

    fn end_logins(&mut self, hash: SlowHash, checked: Checked) -> Result<(), RunError> {
        for id in checked.ids {
            if !checked.is_right && calls::worker_of(id).is_none() {
                let peer = checked.host.clone();
                let refusal = Refusal::new("auth", "toplevel", [b"auth", &checked.user, peer.as_bytes()]);
                // A session logs its own failed login, unless it has disconnected. A typed call always logs its own.
                self.on_worker(self.worker_of(id), move |worker| {
                    match worker.connections.place_of(ClientSession::connection_of(id)) {
                        Some(_) => Ok(()),
                        None => worker.note_refusal(refusal, peer),
                    }
                })?;
            }
            self.end_login(id, Some(hash))?;
        }
        Ok(())
    }

    /// Hands the next change of the users to the store, and answers the changes that have finished.
    pub(super) fn run_changes(&mut self) -> Result<(), RunError> {
        let view = self.view.view();
        let is_served = |id| {
            if calls::worker_of(id).is_some() {
                return true;
            }
            let at = self.connections.place_of(ClientSession::connection_of(id));
            at.and_then(|at| self.connections.get(at))
                .is_some_and(|connection| !connection.session.ended())
        };
        if view.access.standing == Standing::Current
            && let Some(change) = self.users.next_change(self.times.wall_ms, is_served)
        {
            self.store.handle(self.times, change)?;
        }
        for (id, changed) in self.users.take_changed() {
            if calls::worker_of(id).is_some() {
                self.calls.users_changed(id, changed);
                self.run_calls()?;
            } else {
                self.complete(id, |session, context| {
                    session.complete_change(id, changed.map_err(|why| why.to_string()), context)
                });
            }
        }
        quorate_worker::submit_requests(self)
    }

    pub(super) fn users_tick(&mut self) -> Result<(), RunError> {
        self.follow_users()?;
        self.users.tick(self.times.mono_us);
        self.run_calls()?;
        self.run_changes()
    }

    /// Adopts reloaded certificates, and logs each new security warning once.
    pub(super) fn check_security(&mut self) {
        let tls = self.ports.tls();
        if let Some(links) = &mut self.links {
            links.set_tls(&tls);
            self.counters.certificate_expires_us = tls.expires_s.unwrap_or(0) * 1_000_000;
        }
        let left_s = tls
            .expires_s
            .map(|end_s| end_s.saturating_sub(self.times.wall_ms / 1000));
        let (is_first, access) = (self.worker().is_first(), self.view.access());
        let mut warnings = exposure::warnings(&self.config, access.users.default_user().is_open(), left_s);
        // A node that has joined was not checked at its start, because it knew no users yet.
        let missing_grants = exposure::missing_grants(std::slice::from_ref(&self.store), &access.users);
        self.store.hold_upgrade(missing_grants.is_some());
        warnings.extend(missing_grants);
        for warning in warnings
            .iter()
            .filter(|warning| is_first && !access.warnings.contains(warning))
        {
            tracing::warn!("{warning} (docs/security.md)");
        }
        access.warnings = warnings;
    }
}
