//! The adapter through which the etcd front end (`quorate_etcd`) reaches this node.

use std::sync::Arc;
use std::time::Duration;

use quorate_acl::Table;
use quorate_api::etcd::{Call, Destination};
use quorate_api::{Outcome, Request};
use quorate_etcd::{Ended, Facts, Login, Node, Options, Permit};
use quorate_model_etcd::Name;
use quorate_model_etcd::messages::inner::State;
use quorate_proto::{KeySpace, SAMPLED_ONE_IN};
use quorate_tikv::Pending;

use super::{Server, UNDER_WAY_MAX};
use crate::calls::{Caller, Proof};
use crate::config::ServerConfig;
use crate::{clock, metrics};

pub(super) fn front_end(
    config: &ServerConfig,
    server: &Arc<Server>,
    wait_max: Duration,
) -> Arc<quorate_etcd::Server> {
    let (cluster_id, member_id) = server.map.borrow().ids();
    let options = Options {
        cluster_id,
        member_id: member_id.0,
        request_bytes_max: config.etcd_request_bytes_max,
        txn_ops_max: config.etcd_txn_ops_max,
        progress_interval: Duration::from_millis(config.etcd_progress_ms.into()),
        connections_max: server.etcd_permits.available_permits(),
        calls_max: UNDER_WAY_MAX * config.workers,
        wait_max,
    };
    let metrics = &server.shared.grpc;
    let front_end = quorate_etcd::Server::new(
        Box::new(ThisNode(Arc::clone(server))),
        options,
        Arc::clone(&metrics.memory),
    );
    metrics.etcd.get_or_init(|| Arc::downgrade(&front_end));
    front_end
}

struct ThisNode(Arc<Server>);

impl Node for ThisNode {
    fn call(
        &self,
        caller: &quorate_etcd::Caller,
        to: Destination,
        call: Call,
        permit: Permit,
    ) -> Pending<'_, Outcome> {
        let login = match &caller.login {
            Login::None => None,
            Login::Certificate(name) => Some(Proof::Certificate(Arc::clone(name))),
            Login::Password(name, password) => Some(Proof::Password((name.clone(), *password))),
            Login::Earlier(login) => Some(Proof::Earlier(login.clone())),
            Login::ThisNode => Some(Proof::ThisNode),
        };
        let caller = Caller {
            address: caller.address,
            origin: caller.origin.clone(),
            login,
        };
        Box::pin(
            self.0
                .dispatcher
                .call_with(caller, Request::Etcd(to, call), permit),
        )
    }

    fn users(&self) -> Arc<Table> {
        self.0.shared.users().clone().unwrap_or_default()
    }

    fn has_shard(&self, name: &Name) -> bool {
        let map = self.0.map.borrow();
        map.region_with(KeySpace::Etcd, name.address())
            .is_none_or(|region| region.span.start_key() == name.address())
    }

    fn facts(&self, name: &Name) -> Facts {
        let (region, status) = (
            self.0
                .map
                .borrow()
                .region_with(KeySpace::Etcd, name.address())
                .cloned(),
            self.0.shared.status(),
        );
        let (region, status) = (region.as_ref(), status.as_deref());
        let replica = status
            .zip(region)
            .and_then(|(status, region)| status.shards.iter().find(|row| row.shard == region.shard.0));
        let [term, commit, applied] = replica.map_or([0; 3], |row| [row.term, row.commit, row.applied]);
        Facts {
            is_disk_full: status.is_some_and(|status| status.disk_full),
            is_catching_up: status.is_none()
                || region.is_none()
                || replica.is_some_and(|row| row.catching_up),
            leader: region.and_then(|region| region.leader).map_or(0, |store| store.0),
            term,
            commit,
            applied,
            cluster_version: status.map_or(0, |status| status.cluster_version),
        }
    }

    fn members(&self) -> Vec<(u64, String)> {
        let map = self.0.map.borrow();
        map.addresses(KeySpace::Etcd)
            .map(|(store, address)| (store.0, address.to_owned()))
            .collect()
    }

    fn count(&self, call: &Ended<'_>) {
        let (took_us, diagnosis) = (call.took.as_micros() as u64, &self.0.diagnosis);
        let number = self.0.shared.grpc.calls().count_etcd(call, took_us);
        let name = || call.key_space.map(Name::to_string);
        if took_us >= diagnosis.slow_us() && !call.is_long {
            let (client, wall_ms) = (call.client.to_string(), clock::now().wall_ms);
            diagnosis.log_slow_call(
                (call.method, name().as_deref()),
                call.first_key(),
                client,
                took_us,
                wall_ms,
            );
        }
        // Taking every n-th call could fall into step with a client's loop.
        if quorate_random::scatter(number).is_multiple_of(SAMPLED_ONE_IN)
            && let Some((name, key)) = name().zip(call.first_key())
        {
            diagnosis.sample_etcd_key(&name, key, clock::now().wall_ms);
        }
    }

    fn metrics(&self, key_space: Option<(&Name, &State)>) -> String {
        metrics::as_etcd(&self.0.shared, key_space)
    }

    fn closing(&self) -> Pending<'_, ()> {
        Box::pin(self.0.closing())
    }
}
