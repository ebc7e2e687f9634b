//! The [`World`] methods with which a scripted test creates clients and makes calls. A *scripted test* drives a
//! simulated cluster step by step, and a *call* is one request with its retries. Methods that let virtual time pass
//! fail with the first invariant (*property*) that is violated meanwhile.

use super::call::{Call, CallId, ClientId, Ended, Operation, Program};
use crate::violation::Violation;
use crate::world::World;

impl World {
    /// Adds a client. It starts at a random node, and stays with a node that answers.
    pub fn client(&mut self, name: impl Into<String>) -> ClientId {
        self.callers.add(&mut self.cluster, name.into(), None)
    }

    /// Adds a client that runs a program from now on.
    pub fn spawn(&mut self, name: impl Into<String>, program: impl Program + 'static) -> ClientId {
        let program: Box<dyn Program> = Box::new(program);
        self.callers.add(&mut self.cluster, name.into(), Some(program))
    }

    /// Limits a client to some of the nodes. An empty list removes the limit.
    pub fn limit_client(&mut self, client: ClientId, nodes: &[usize]) {
        self.callers.limit(client, nodes);
    }

    /// All calls so far, in the order in which they began.
    #[must_use]
    pub fn history(&self) -> &[Operation] {
        self.callers.history()
    }

    /// Begins a call, which proceeds as virtual time passes.
    pub fn begin(&mut self, client: ClientId, call: Call) -> CallId {
        self.callers.begin(&mut self.cluster.sim, client, call)
    }

    /// How a call ended, once it has.
    #[must_use]
    pub fn ended(&self, call: CallId) -> Option<&Ended> {
        self.history()[call.0].ended.as_ref().map(|(_, ended)| ended)
    }

    /// Lets time pass until a call has ended.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn finish(&mut self, call: CallId) -> Result<Ended, Violation> {
        loop {
            if let Some(ended) = self.ended(call) {
                return Ok(ended.clone());
            }
            self.run_for(1_000)?;
        }
    }

    /// Makes a call and lets time pass until it has ended.
    ///
    /// # Errors
    ///
    /// The first property that does not hold.
    pub fn ask(&mut self, client: ClientId, call: Call) -> Result<Ended, Violation> {
        let call = self.begin(client, call);
        self.finish(call)
    }

    /// Lets time pass until all calls and programs have ended.
    ///
    /// # Errors
    ///
    /// The first property that does not hold, or if they have not ended after `within_us`.
    pub fn finish_programs(&mut self, within_us: u64) -> Result<(), Violation> {
        self.wait_until("all programs end", within_us, |world| world.callers.are_done())?;
        Ok(())
    }
}
