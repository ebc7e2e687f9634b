//! A small client of TiKV's protocol. It sends each call to its region's leader, and resolves no locks.

use crate::batch::Batcher;
use crate::channel::Channel;
use crate::messages::{kvrpcpb as kv, metapb, pdpb};
use crate::work::{SCAN_PAIRS, add};
use crate::{Args, Op};
use bytes::Bytes;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tonic::Status;

/// What the clients of a thread share.
pub struct Client {
    scheduler: Channel,
    cluster_id: u64,
    stores: BTreeMap<u64, Channel>,
    /// Empty without `--batch`.
    batchers: BTreeMap<u64, Rc<Batcher>>,
    /// By their first keys, each with the store that leads it.
    regions: Vec<(Bytes, metapb::Region, Cell<u64>)>,
    /// Who waits for a timestamp. `None` while none is being fetched.
    waiting: RefCell<Option<Vec<oneshot::Sender<u64>>>>,
}

/// Makes a call for the region of a key, and follows its leader.
macro_rules! call {
    ($client:ident, $key:expr, $method:literal = $number:literal, $request:ident { $($fields:tt)* } -> $response:ident) => {{
        let (_, region, leader) = $client.region($key);
        loop {
            #[allow(clippy::needless_update)]
            let request = kv::$request { context: Some(context(region)), $($fields)*, ..Default::default() };
            let response: kv::$response = $client.at(leader.get(), concat!("/tikvpb.Tikv/", $method), $number, request).await?;
            let Some(error) = response.region_error else { break response };
            leader.set(error.not_leader.and_then(|cure| cure.leader).ok_or(Status::unavailable(error.message))?.store_id);
        }
    }};
}

impl Client {
    pub async fn connect(args: &Args) -> Result<Rc<Self>, Status> {
        let mut scheduler = Channel::connect(&args.endpoints[0])?;
        let members: pdpb::GetMembersResponse = scheduler.call("/pdpb.PD/GetMembers", ()).await?;
        let cluster_id = members.header.unwrap_or_default().cluster_id;
        let only_header = || pdpb::GetMembersRequest {
            header: Some(pdpb::RequestHeader { cluster_id }),
        };
        let all: pdpb::GetAllStoresResponse = scheduler.call("/pdpb.PD/GetAllStores", only_header()).await?;
        let stores = all
            .stores
            .iter()
            .map(|store| Ok((store.id, Channel::connect(&store.address)?)))
            .collect::<Result<BTreeMap<_, _>, Status>>()?;
        let mut batchers = BTreeMap::new();
        for (store, channel) in stores.iter().filter(|_| args.batch) {
            batchers.insert(*store, Batcher::open(channel.clone()).await?);
        }
        let found: pdpb::ScanRegionsResponse = scheduler.call("/pdpb.PD/ScanRegions", only_header()).await?;
        let regions = found
            .region_metas
            .into_iter()
            .zip(found.leaders)
            .map(|(region, leader)| {
                let start = if args.op == Op::Transfer {
                    decode(&region.start_key)
                } else {
                    region.start_key.clone()
                };
                (start, region, Cell::new(leader.store_id))
            });
        Ok(Rc::new(Self {
            scheduler,
            cluster_id,
            stores,
            batchers,
            regions: regions.collect(),
            waiting: RefCell::default(),
        }))
    }

    pub async fn put(&self, key: Bytes, value: Bytes) -> Result<(), Status> {
        let response = call!(self, &key, "RawPut" = 15, RawPutRequest { key: key.clone(), value: value.clone() } -> RawPutResponse);
        if response.error.is_empty() {
            Ok(())
        } else {
            Err(Status::aborted(response.error))
        }
    }

    /// Whether the key was found.
    pub async fn get(&self, key: Bytes) -> Result<bool, Status> {
        Ok(
            !call!(self, &key, "RawGet" = 13, RawGetRequest { key: key.clone() } -> RawGetResponse)
                .value
                .is_empty(),
        )
    }

    /// How many pairs there are.
    pub async fn scan(&self, mut start: Bytes, end: Bytes) -> Result<usize, Status> {
        let mut found = 0;
        while !start.is_empty() && start < end {
            let page = call!(self, &start, "RawScan" = 19, RawScanRequest {
                start_key: start.clone(), end_key: end.clone(), limit: SCAN_PAIRS as u32
            } -> RawScanResponse);
            found += page.kvs.len();
            start = self.region(&start).1.end_key.clone();
        }
        Ok(found)
    }

    /// An optimistic transaction, with one call for each region in each phase. It ends when all its keys are committed.
    pub async fn transfer(self: &Rc<Self>, from: Bytes, to: Bytes) -> Result<(), Status> {
        let groups = if self.region(&from).0 == self.region(&to).0 {
            vec![vec![from.clone(), to]]
        } else {
            vec![vec![from.clone()], vec![to]]
        };
        let (start, mut read) = (self.timestamp().await?, Vec::new());
        for keys in &groups {
            read.extend(call!(self, &keys[0], "KvBatchGet" = 7, BatchGetRequest { keys: keys.clone(), version: start } -> BatchGetResponse).pairs);
        }
        if read.iter().any(|pair| pair.error.is_some()) {
            return Err(Status::aborted("conflict"));
        }
        let mutation = |key: &Bytes| {
            let balance = read
                .iter()
                .find(|pair| pair.key == key)
                .map_or(&[][..], |pair| &pair.value);
            kv::Mutation {
                key: key.clone(),
                value: add(balance, if *key == from { -1 } else { 1 }),
                ..Default::default()
            }
        };
        for (done, keys) in groups.iter().enumerate() {
            let response = call!(self, &keys[0], "KvPrewrite" = 3, PrewriteRequest {
                mutations: keys.iter().map(mutation).collect(), primary_lock: from.clone(), start_version: start, lock_ttl: 3000
            } -> PrewriteResponse);
            if !response.errors.is_empty() {
                for keys in &groups[..done] {
                    call!(self, &keys[0], "KvBatchRollback" = 8, BatchRollbackRequest { keys: keys.clone(), start_version: start } -> BatchRollbackResponse);
                }
                return Err(Status::aborted("conflict"));
            }
        }
        let commit = self.timestamp().await?;
        for keys in &groups {
            let response = call!(self, &keys[0], "KvCommit" = 4, CommitRequest {
                keys: keys.clone(), start_version: start, commit_version: commit
            } -> CommitResponse);
            if let Some(error) = response.error {
                return Err(Status::aborted(error.retryable + &error.abort));
            }
        }
        Ok(())
    }

    /// As in TiKV's clients, all who wait share one request.
    async fn timestamp(self: &Rc<Self>) -> Result<u64, Status> {
        let (sender, receiver) = oneshot::channel();
        if self.waiting.borrow().is_none() {
            spawn_local(Rc::clone(self).fetch_timestamps());
        }
        self.waiting.borrow_mut().get_or_insert_default().push(sender);
        receiver.await.map_err(|_| Status::unavailable("no timestamp"))
    }

    async fn fetch_timestamps(self: Rc<Self>) {
        while let Some(batch) = self
            .waiting
            .replace(Some(Vec::new()))
            .filter(|batch| !batch.is_empty())
        {
            let request = pdpb::TsoRequest {
                header: Some(pdpb::RequestHeader {
                    cluster_id: self.cluster_id,
                }),
                count: batch.len() as u32,
            };
            if let Ok(pdpb::TsoResponse {
                timestamp: Some(last),
                ..
            }) = self.scheduler.clone().call("/pdpb.PD/Tso", request).await
            {
                for (sender, back) in batch.into_iter().zip(0..) {
                    let _ = sender.send(((last.physical << 18) + last.logical - back) as u64);
                }
            }
        }
        self.waiting.take();
    }

    fn region(&self, key: &Bytes) -> &(Bytes, metapb::Region, Cell<u64>) {
        &self.regions[self.regions.partition_point(|(start, ..)| start <= key) - 1]
    }

    async fn at<R: Message + Default + 'static>(
        &self,
        store: u64,
        path: &'static str,
        number_in_batch: u32,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        match self.batchers.get(&store) {
            Some(batcher) => batcher.call(number_in_batch, request).await,
            None => self.stores[&store].clone().call(path, request).await,
        }
    }
}

fn context(region: &metapb::Region) -> kv::Context {
    kv::Context {
        region_id: region.id,
        region_epoch: region
            .region_epoch
            .as_ref()
            .map(|epoch| metapb::RegionEpoch { ..*epoch }),
        ..Default::default()
    }
}

/// A border comes in groups of eight bytes, each followed by 255 minus its padding.
fn decode(border: &[u8]) -> Bytes {
    border
        .chunks(9)
        .flat_map(|group| &group[..usize::from(group[8] - 247)])
        .copied()
        .collect()
}
