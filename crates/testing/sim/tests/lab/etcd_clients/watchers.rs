//! Test clients of etcd's API on a simulated cluster. Some write and read keys, and others keep a copy of all keys by a
//! list and a watch, as Kubernetes does. They report what they see to `rules()`, which checks it against etcd's
//! guarantees.

use std::rc::Rc;

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Done, Empty, Event, EventType, KeyValue,
    PutRequest, PutResponse, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tonic::{Code, Status};

use super::client::{Client, is_passing};

const PATIENCE_MS: u64 = 3_000;
const IN_ORDER: &str = "a watch gets every revision once, in order";

pub(super) fn all_keys() -> RangeRequest {
    RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        ..RangeRequest::default()
    }
}

async fn list(client: &Client, serializable: bool) -> Result<(i64, Vec<KeyValue>), Status> {
    let (request, before) = (
        RangeRequest {
            serializable,
            ..all_keys()
        },
        client.rules().revision,
    );
    let response: RangeResponse = client
        .call("/etcdserverpb.KV/Range", &request, PATIENCE_MS)
        .await?;
    let (revision, mut rules) = (response.header.unwrap().revision, client.rules());
    rules.answered(if serializable { 0 } else { before }, revision);
    rules.shows(revision, &response.kvs);
    Ok((revision, response.kvs))
}

/// Returns the key space's revision.
async fn put(client: &Client, key: Bytes) -> Result<i64, Status> {
    let request = PutRequest {
        key,
        value: client.unique().to_string().into(),
        ..PutRequest::default()
    };
    let before = client.rules().revision;
    let response: PutResponse = client.call("/etcdserverpb.KV/Put", &request, PATIENCE_MS).await?;
    let (revision, mut rules) = (response.header.unwrap().revision, client.rules());
    rules.answered(before + 1, revision);
    rules.was_put(revision, request.key, request.value);
    Ok(revision)
}

/// Puts, deletes and lists keys, and sometimes compacts.
pub(super) async fn writer(client: Rc<Client>) {
    while client.think(200).await {
        let key = Bytes::from(format!("key/{}", client.below(6)));
        match client.below(10) {
            0..3 => _ = list(&client, client.one_in(2)).await,
            3 => {
                let request = DeleteRangeRequest {
                    key,
                    range_end: "key0".into(),
                    prev_kv: false,
                };
                let path = "/etcdserverpb.KV/DeleteRange";
                _ = client
                    .call::<DeleteRangeResponse>(path, &request, PATIENCE_MS)
                    .await;
            }
            _ => {
                if let Ok(revision) = put(&client, key).await
                    && client.one_in(30)
                {
                    let request = CompactionRequest {
                        revision: revision - client.below(40) as i64,
                        physical: false,
                    };
                    _ = client
                        .call::<Done>("/etcdserverpb.KV/Compact", &request, PATIENCE_MS)
                        .await;
                }
            }
        }
    }
}

/// A watcher's copy of all keys.
struct Cache<'a> {
    client: &'a Client,
    revision: i64,
    /// Sorted by key.
    pairs: Vec<KeyValue>,
}

impl Cache<'_> {
    fn show(&self) {
        (self.client.rules()).watcher_shows(self.client.number, self.revision, &self.pairs);
    }

    /// Takes the events of one revision.
    fn apply(&mut self, events: &[Event]) {
        self.revision += 1;
        for event in events {
            let (pair, mut rules) = (event.kv.clone().unwrap(), self.client.rules());
            rules.require(
                pair.mod_revision == self.revision,
                IN_ORDER,
                &(self.revision, event),
            );
            self.pairs.retain(|old| old.key != pair.key);
            if event.r#type == EventType::DELETE {
                rules.deleted(&pair);
            } else {
                self.pairs
                    .insert(self.pairs.partition_point(|old| old.key < pair.key), pair);
            }
        }
        self.show();
    }

    /// Watches at one node from the next revision on. Returns once that revision is compacted.
    async fn follow(&mut self) -> Result<(), Status> {
        let RangeRequest { key, range_end, .. } = all_keys();
        let create = WatchRequest {
            create_request: Some(WatchCreateRequest {
                key,
                range_end,
                start_revision: self.revision + 1,
                progress_notify: true,
                ..WatchCreateRequest::default()
            }),
            ..WatchRequest::default()
        };
        let mut stream = self.client.open("/etcdserverpb.Watch/Watch", &create).await?;
        loop {
            let response: WatchResponse = match stream.next_within(1 + self.client.below(1_000)).await {
                Err(status) if status.code() == Code::DeadlineExceeded && !self.client.one_in(40) => {
                    stream.send(&WatchRequest {
                        progress_request: Some(Empty {}),
                        ..WatchRequest::default()
                    });
                    continue;
                }
                response => response?,
            };
            if response.canceled {
                let holds = response.compact_revision > 0;
                self.client
                    .rules()
                    .require(holds, "only a compaction cancels a watch", &response);
                return Ok(());
            }
            let revision_of = |event: &Event| event.kv.as_ref().map(|pair| pair.mod_revision);
            for events in response
                .events
                .chunk_by(|one, next| revision_of(one) == revision_of(next))
            {
                self.apply(events);
            }
            // A report of progress promises that all events up to its revision were sent, and clients resume after it.
            if response.events.is_empty() && !response.created {
                let holds = response.header.as_ref().unwrap().revision == self.revision;
                self.client
                    .rules()
                    .require(holds, IN_ORDER, &(self.revision, response));
            }
        }
    }
}

/// Keeps a copy of all keys until the run ends.
pub(super) async fn watcher(client: Rc<Client>) {
    loop {
        client.think(100).await;
        let Ok((revision, pairs)) = list(&client, client.one_in(4)).await else {
            continue;
        };
        let mut cache = Cache {
            client: &client,
            revision,
            pairs,
        };
        cache.show();
        while let Err(status) = cache.follow().await {
            client
                .rules()
                .require(is_passing(&status), "a watch can be resumed", &status);
            client.think(100).await;
        }
    }
}
