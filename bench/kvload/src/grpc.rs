//! The clients that use gRPC. One of etcd is pinned to a channel, and that to an endpoint; those of TiKV go by regions.

use crate::channel::Channel;
use crate::stats::Stats;
use crate::work::{Ctx, Gen, Kind, OpTimer, SCAN_PAIRS, key_bytes};
use crate::{Args, Op, Proto, etcd, tikv};
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;
use tonic::Status;

/// Channels over the whole run: min(clients, --channels), rounded up to a multiple of the
/// endpoints (when there are clients enough) so that every endpoint gets the same share.
pub fn channel_count(clients: usize, wanted: usize, endpoints: usize) -> usize {
    let n = clients.min(wanted).max(1);
    if clients >= endpoints {
        n.div_ceil(endpoints) * endpoints
    } else {
        n
    }
}

#[derive(Clone)]
pub enum KvClient {
    Etcd(Channel),
    Tikv(Rc<tikv::Client>),
}

pub async fn connect(args: &Args, channels: usize) -> Result<Vec<KvClient>, Status> {
    if args.proto == Proto::Tikv {
        let client = tikv::Client::connect(args).await?;
        return Ok(vec![KvClient::Tikv(client)]);
    }
    let endpoints = args.endpoints.iter().cycle().take(channels);
    endpoints
        .map(|endpoint| Channel::connect(endpoint).map(KvClient::Etcd))
        .collect()
}

impl KvClient {
    /// Whether it has found all that it looked for.
    async fn run(
        &mut self,
        args: &Args,
        generator: &mut Gen,
        kind: Kind,
        number: u64,
    ) -> Result<bool, Status> {
        let key = |number| Bytes::copy_from_slice(&key_bytes(number));
        match (args.op, kind) {
            (Op::Scan, _) => {
                let end = args.keys.min(number + SCAN_PAIRS);
                let found = match self {
                    Self::Etcd(channel) => {
                        etcd::range(channel, key(number), key(end), args.etcd_serializable).await?
                    }
                    Self::Tikv(client) => client.scan(key(number), key(end)).await?,
                };
                return Ok(found as u64 == end - number);
            }
            (Op::Transfer, _) => {
                let [from, to] = [number, generator.other_than(number)]
                    .map(|number| format!("account-{number:012}").into());
                match self {
                    Self::Etcd(channel) => etcd::transfer(channel, from, to).await?,
                    Self::Tikv(client) => client.transfer(from, to).await?,
                }
            }
            (_, Kind::Put) => {
                let mut value = vec![0u8; args.value_size];
                generator.fill_value(&mut value);
                match self {
                    Self::Etcd(channel) => etcd::put(channel, key(number), value.into()).await?,
                    Self::Tikv(client) => client.put(key(number), value.into()).await?,
                }
            }
            (_, Kind::Get) => {
                return match self {
                    Self::Etcd(channel) => {
                        Ok(
                            etcd::range(channel, key(number), Bytes::new(), args.etcd_serializable).await?
                                == 1,
                        )
                    }
                    Self::Tikv(client) => client.get(key(number)).await,
                };
            }
        }
        Ok(true)
    }
}

pub async fn client(ctx: Arc<Ctx>, id: usize, channels: Rc<Vec<KvClient>>, stats: Rc<RefCell<Stats>>) {
    let mut generator = Gen::new(&ctx.args, id);
    let mut timer = OpTimer::new(ctx.op_timeout());
    let mut channel = id % channels.len();
    let mut kv = channels[channel].clone();
    let mut start = Instant::now();
    while start < ctx.t1 {
        let Some((kind, key)) = generator.next(&ctx) else {
            break;
        };
        let result = timer
            .run(start, kv.run(&ctx.args, &mut generator, kind, key))
            .await;
        let now = Instant::now();
        match result {
            Some(Ok(hit)) => {
                if ctx.in_window(now) {
                    let mut stats = stats.borrow_mut();
                    stats.ok((now - start).as_nanos() as u64, 1);
                    stats.misses += u64::from(!hit);
                    if let Some(gaps) = &ctx.gaps {
                        gaps.success(now);
                    }
                }
                start = now;
            }
            failed => {
                if ctx.in_window(now) {
                    let text = match &failed {
                        Some(Err(e)) => format!("{:?}: {}", e.code(), e.message()),
                        _ => "client-side op timeout".to_string(),
                    };
                    stats.borrow_mut().error(&text, 1);
                }
                if ctx.args.op == Op::Load {
                    generator.redo.push((kind, key));
                }
                // The neighbouring channel goes to another endpoint.
                channel = (channel + 1) % channels.len();
                kv = channels[channel].clone();
                tokio::time::sleep(ctx.backoff()).await;
                start = Instant::now();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::channel_count;

    #[test]
    fn channels_divide_evenly_over_endpoints() {
        assert_eq!(channel_count(1, 8, 3), 1);
        assert_eq!(channel_count(3, 8, 3), 3);
        assert_eq!(channel_count(256, 8, 3), 9);
        assert_eq!(channel_count(256, 8, 1), 8);
    }
}
