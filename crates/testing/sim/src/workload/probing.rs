//! Schedules and sends the *probes* that `probes` defines. With a probe, a simulated client deliberately resends an
//! exactly-once write whose outcome it knows, to check that the shard does not run it again.

use bytes::Bytes;
use quorate_client_core::Command;
use quorate_request::Identity;
use quorate_store::{ClientOutcome, ClientRequest, ReadFrom, RequestId, RouteMode};

use super::library::{Wanted, session};
use super::probes::{Expected, Probe};
use super::{Action, Sender, Workload};
use crate::cluster::{Asker, Node};
use crate::violation::Violation;

impl Workload {
    /// Queues a probe. The client keeps `command` until the probe ends, so that the client library does not
    /// acknowledge the answer, which would let the shard forget it.
    pub(super) fn plan_probe(
        &mut self,
        client: usize,
        wanted: &Wanted,
        write: Identity,
        expected: Expected,
        command: Option<Command>,
    ) {
        let key = wanted.operation.key;
        // Some probes send another command under the same identity. Its key must be in the same slot, or a split
        // could separate it from the session's record.
        let neighbour = match self.keys[key].settled() {
            // Databases other than 0 use the slot of the empty key.
            name if name.is_empty() => name,
            name => Bytes::from([b"{", &name[..], b"}probe"].concat()),
        };
        let (body, lowest) = expected.request(&wanted.body, write.seq, neighbour);
        self.clients[client].probes.push_back(Probe {
            key,
            session: session(write, lowest),
            body,
            expected,
            command,
        });
    }

    /// Sends the client's next probe, if it has one. Returns whether it did.
    pub(super) fn send_probe(&mut self, client: usize, nodes: &[Node]) -> bool {
        let state = &mut self.clients[client];
        let node = state.node;
        if !nodes[node].is_up() {
            return false;
        }
        let Some(probe) = state.probes.pop_front() else {
            return false;
        };
        state.under_way += 1;
        self.next_id += 1;
        let request = ClientRequest {
            id: RequestId(self.next_id),
            stream: self.stream(client, node, RouteMode::Proxy),
            target: self.keys[probe.key].target,
            body: probe.body.clone(),
            session: Some(probe.session),
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: self.timeout_ms(client),
            limit_ms: None,
            client: None,
        };
        let probe = Box::new(probe);
        self.send(node, request, Sender::Probe { client, probe });
        true
    }

    /// Checks a probe's outcome. `None` means that its node died.
    pub(super) fn probe_ended(
        &mut self,
        client: usize,
        mut probe: Probe,
        outcome: Option<&ClientOutcome>,
    ) -> Result<(), Violation> {
        if let Some(command) = &mut probe.command {
            self.release(client, command);
        }
        let asker = Asker::Client(client);
        self.actions.push(Action::Ended { asker, ok: false });
        let Some(outcome) = outcome else {
            return Ok(());
        };
        self.outcomes.probes += 1;
        probe.check(outcome)
    }
}
