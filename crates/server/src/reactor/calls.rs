//! Runs the requests of the HTTP and gRPC threads (*typed calls*) on a worker's event loop, the reactor.
//!
//! `calls/worker.rs` decides each call's next step. This file carries it out: it submits a request to the store, checks a
//! password, changes the ACL users, or asks all nodes.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use quorate_proto::ClientsQuery;
use quorate_store::Input;

use super::Reactor;
use crate::calls::{CallContext, Step};
use crate::run::RunError;

impl Reactor {
    /// Advances the waiting calls. Must run after [`Reactor::follow_users`], so that permissions are current (U1).
    pub(super) fn run_calls(&mut self) -> Result<(), RunError> {
        if !self.calls.has_waiting() {
            return Ok(());
        }
        let view = self.view.view();
        let context = CallContext {
            access: &view.access,
            routes: self.view.all_routes(),
            replicas: self.store.replicas(),
            cluster_version: self.store.version(),
            timeout_ms: self.config.request_timeout_ms,
            wall_ms: self.times.wall_ms,
        };
        for step in self.calls.advance(&context) {
            match step {
                Step::Hash {
                    id,
                    host,
                    credentials,
                } => self.check_password(id, host, credentials)?,
                Step::ChangeUsers { id, change, by } => self.begin_change(id, change, by),
                Step::Refused { refusal, peer } => self.note_refusal(refusal, peer)?,
                Step::Survey { id, subject } => {
                    self.ask_about_clients(id, ClientsQuery::Survey(subject), true)?
                }
                Step::Want(space) => self.store.want_key_space(space),
                Step::ReadWithin(request, bytes_max) => {
                    self.store.read_within(self.times, *request, bytes_max)?
                }
                Step::Submit(request) => self.store.handle(self.times, Input::Client(*request))?,
            }
        }
        Ok(())
    }
}
