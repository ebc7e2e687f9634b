//! Test clients of etcd's API that keep a lease alive on a simulated cluster. They announce themselves with it, take
//! a lock or campaign in an election. They report what they see to `rules()`, which checks it against etcd's
//! guarantees.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_model_etcd::TTL_MIN;
use quorate_model_etcd::messages::etcd::{
    CampaignRequest, CampaignResponse, Done, LeaderKey, LeaderRequest, LeaderResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseId, LockRequest, LockResponse, ProclaimRequest, PutRequest, PutResponse,
    ResignRequest, UnlockRequest,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::client::{Client, is_passing};

const PATIENCE_MS: u64 = 8_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipe {
    Lock,
    Election,
}

impl Recipe {
    fn name(self) -> Bytes {
        match self {
            Self::Lock => "lock".into(),
            Self::Election => "election".into(),
        }
    }
}

/// A lease that is renewed in the background, as by Go's `concurrency.Session`.
struct Session {
    client: Rc<Client>,
    lease: i64,
    is_renewed: Cell<bool>,
}

impl Session {
    async fn open(client: &Rc<Client>) -> Option<Rc<Self>> {
        let (id, ttl) = (client.unique(), TTL_MIN + client.below(4) as i64);
        client.rules().begin_lease(id);
        let (request, sent) = (LeaseGrantRequest { id, ttl }, Instant::now());
        let granted = client
            .call("/etcdserverpb.Lease/LeaseGrant", &request, PATIENCE_MS)
            .await;
        let Ok(response) = granted else {
            client.rules().end_lease(id);
            return None;
        };
        let session = Rc::new(Self {
            client: Rc::clone(client),
            lease: id,
            is_renewed: Cell::new(true),
        });
        session.take_answer(sent, &response);
        tokio::task::spawn_local(Rc::clone(&session).keep_alive(ttl as u64 * 1000 / 3));
        Some(session)
    }

    fn is_alive(&self) -> bool {
        self.client.rules().is_alive(self.lease)
    }

    fn take_answer(&self, sent: Instant, response: &LeaseGrantResponse) {
        self.client.rules().renewed(self.lease, response.ttl);
        // The next renewal would hide that a late answer has promised too much.
        if sent.elapsed() > Duration::from_millis(300) && self.client.one_in(2) {
            self.is_renewed.set(false);
        }
    }

    async fn keep_alive(self: Rc<Self>, every_ms: u64) {
        let (request, mut stream) = (LeaseId { id: self.lease }, None);
        let mut pause_ms = every_ms;
        loop {
            sleep(Duration::from_millis(pause_ms)).await;
            if !self.is_renewed.get() || !self.is_alive() {
                return;
            }
            let sent = Instant::now();
            match &mut stream {
                None => {
                    stream = self
                        .client
                        .open("/etcdserverpb.Lease/LeaseKeepAlive", &request)
                        .await
                        .ok()
                }
                Some(stream) => stream.send(&request),
            }
            pause_ms = every_ms;
            if let Some(stream) = &mut stream
                && let Ok(response) = stream.next_within(PATIENCE_MS).await
            {
                self.take_answer(sent, &response);
            } else {
                (stream, pause_ms) = (None, 50);
            }
        }
    }

    /// Stops the renewals, and waits until the lease has ended by the client's reckoning.
    async fn run_out(&self) {
        self.is_renewed.set(false);
        while self.is_alive() {
            self.client.think(100).await;
        }
    }

    async fn revoke(&self) {
        self.client.rules().end_lease(self.lease);
        let request = LeaseId { id: self.lease };
        _ = self
            .client
            .call::<Done>("/etcdserverpb.Lease/LeaseRevoke", &request, 1_000)
            .await;
    }

    /// A failure that is not transient says that the lease or the key is gone.
    fn failed(&self, status: &Status) {
        if !is_passing(status) {
            self.client.rules().found_gone(self.lease, status);
        }
    }

    /// One call of `Lock` or `Campaign`. Returns the key, and a revision at which it existed.
    async fn contend(&self, recipe: Recipe, within_ms: u64) -> Option<(LeaderKey, i64)> {
        let (name, lease, client) = (recipe.name(), self.lease, &self.client);
        let won = match recipe {
            Recipe::Lock => {
                let request = LockRequest { name, lease };
                let response = client.call("/v3lockpb.Lock/Lock", &request, within_ms).await;
                response.map(|LockResponse { header, key }| {
                    (
                        LeaderKey {
                            key,
                            ..LeaderKey::default()
                        },
                        header,
                    )
                })
            }
            Recipe::Election => {
                let value = client.below(2).to_string().into();
                let request = CampaignRequest { name, lease, value };
                let response = client
                    .call("/v3electionpb.Election/Campaign", &request, within_ms)
                    .await;
                response.map(|CampaignResponse { header, leader }| (leader.unwrap(), header))
            }
        };
        let (holder, header) = won.inspect_err(|status| self.failed(status)).ok()?;
        Some((holder, header.unwrap().revision))
    }

    /// Repeats its call until it has won, or its lease has ended.
    async fn acquire(&self, recipe: Recipe) -> Option<LeaderKey> {
        while self.client.think(50).await && self.is_alive() {
            let within_ms = [60, 1_000, PATIENCE_MS][self.client.below(3) as usize];
            if let Some((holder, revision)) = self.contend(recipe, 1 + self.client.below(within_ms)).await {
                (self.client.rules()).acquire(&recipe.name(), holder.key.clone(), self.lease, revision);
                return Some(holder);
            }
        }
        None
    }

    /// What a holder may do meanwhile.
    async fn use_lock(&self, recipe: Recipe, holder: &LeaderKey) {
        if self.client.one_in(2) {
            self.contend(recipe, 1 + self.client.below(40)).await;
        } else if recipe == Recipe::Election {
            let request = ProclaimRequest {
                leader: Some(holder.clone()),
                value: self.client.unique().to_string().into(),
            };
            let proclaimed = self
                .client
                .call::<Done>("/v3electionpb.Election/Proclaim", &request, 1_000);
            _ = proclaimed.await.inspect_err(|status| self.failed(status));
        }
    }

    async fn release(&self, recipe: Recipe, holder: LeaderKey) -> Result<Done, Status> {
        self.client.rules().release(&holder.key);
        match recipe {
            Recipe::Lock => {
                let request = UnlockRequest { key: holder.key };
                self.client.call("/v3lockpb.Lock/Unlock", &request, 1_000).await
            }
            Recipe::Election => {
                let request = ResignRequest { leader: Some(holder) };
                self.client
                    .call("/v3electionpb.Election/Resign", &request, 1_000)
                    .await
            }
        }
    }
}

/// Takes a lock again and again, several times with each lease.
pub(super) async fn contender(client: Rc<Client>, recipe: Recipe) {
    while client.think(100).await {
        let Some(session) = Session::open(&client).await else {
            continue;
        };
        while let Some(holder) = session.acquire(recipe).await {
            while !client.one_in(3) && client.think(600).await {
                session.use_lock(recipe, &holder).await;
            }
            if client.one_in(12) {
                session.run_out().await;
            }
            // A release that has failed may still take effect, and then delete a later key of this lease.
            if session.release(recipe, holder).await.is_err() || client.one_in(6) {
                break;
            }
        }
        session.revoke().await;
    }
}

/// Announces itself by a key with a lease, and after a while lets that expire.
pub(super) async fn registrant(client: Rc<Client>) {
    while client.think(100).await {
        let Some(session) = Session::open(&client).await else {
            continue;
        };
        let put = PutRequest {
            key: format!("service/{}", session.lease).into(),
            lease: session.lease,
            ..PutRequest::default()
        };
        match client.call("/etcdserverpb.KV/Put", &put, 1_000).await {
            Ok(PutResponse { header, .. }) => {
                client.rules().hold(put.key, put.lease, header.unwrap().revision)
            }
            Err(status) => session.failed(&status),
        }
        while session.is_renewed.get() && !client.one_in(8) && client.think(2_000).await {}
        session.run_out().await;
    }
}

/// Follows the election's leaders.
pub(super) async fn observer(client: Rc<Client>) {
    let request = LeaderRequest {
        name: Recipe::Election.name(),
    };
    while client.think(100).await {
        let Ok(mut stream) = client.open("/v3electionpb.Election/Observe", &request).await else {
            continue;
        };
        while let Ok(LeaderResponse { kv, .. }) = stream.next_within(PATIENCE_MS).await {
            let leader = kv.unwrap();
            client
                .rules()
                .was_put(leader.mod_revision, leader.key, leader.value);
        }
    }
}
