//! The operations that the clients of a simulated benchmark run. Each is a future on its client's connection.

use std::fmt;
use std::pin::Pin;
use std::str::FromStr;

use bytes::Bytes;
use quorate_client_core::Error;
use quorate_client_core::ordered::{Transaction, Txn};
use quorate_model_etcd::Write;
use quorate_model_etcd::messages::etcd::{PutRequest, TxnRequest};

use super::link::{ClientLink, Wait};
use crate::rng::Rng;

const KEYS: u64 = 1_000_000;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 128]);
/// Their slots, 3300 and 15495, are far apart, so that they are in different shards.
const HOT_KEYS: [&str; 2] = ["b", "a"];
const PIPELINE_LENGTH: usize = 16;
const BUSY_DATABASES: u64 = 9;
/// So many clients share a key space of etcd.
const CLIENTS_PER_KEY_SPACE: usize = 16;

pub(super) type Operation = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// What each client of a [`Benchmark`](crate::Benchmark) does again and again. Keys are drawn from a million, and values
/// have 128 bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BenchmarkLoad {
    /// `SET` of a random key.
    Keys,
    /// A pipeline of 16 `SET`s of random keys.
    Pipelines,
    /// `MULTI` with a `SET` of each of two random keys.
    Transactions,
    /// `SET` of a random key. The clients are spread over databases 1 to 9.
    Databases,
    /// An optimistic transaction that reads and writes two random ordered keys. It takes TiKV's steps, but by the client
    /// library's commands, since gRPC is not simulated.
    Tikv,
    /// As `Transactions`, always on the same two keys.
    Hot,
    /// As `Transactions`, on keys with a Zipf distribution: the most frequent of them is in every tenth transaction.
    Skewed,
    /// etcd's put of a random key, with a key space for every 16 clients. The work of gRPC is not simulated.
    Etcd,
}

impl BenchmarkLoad {
    /// All loads.
    pub const ALL: [Self; 8] = [
        Self::Keys,
        Self::Pipelines,
        Self::Transactions,
        Self::Databases,
        Self::Tikv,
        Self::Hot,
        Self::Skewed,
        Self::Etcd,
    ];

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Pipelines => "pipelines",
            Self::Transactions => "transactions",
            Self::Databases => "databases",
            Self::Tikv => "tikv",
            Self::Hot => "hot",
            Self::Skewed => "skewed",
            Self::Etcd => "etcd",
        }
    }

    /// The operations per second before the measurement, for a cluster with this many worker threads. They are few, but
    /// enough for the schedulers to split and move shards.
    pub(super) fn light_per_second(self, workers: u64) -> u64 {
        let per_worker = match self {
            Self::Pipelines => 4,
            Self::Tikv => 8,
            _ => 24,
        };
        per_worker * workers.max(6)
    }

    /// What a new connection does first. Clients with consecutive numbers get different databases.
    pub(super) fn greeting(self, link: &ClientLink, number: u64) -> Option<Operation> {
        let database = (1 + number % BUSY_DATABASES).to_string();
        (self == Self::Databases).then(|| pipeline(link, vec![vec!["SELECT".into(), database.into()]]))
    }

    /// The name of the etcd key space that a client uses, if any.
    pub(super) fn key_space(self, client: usize) -> Option<String> {
        (self == Self::Etcd).then(|| format!("tenant-{:04}", client / CLIENTS_PER_KEY_SPACE))
    }

    pub(super) fn operation(self, client: usize, link: &ClientLink, rng: &mut Rng) -> Operation {
        let keys = [0, 1].map(|nth| match self {
            Self::Hot => HOT_KEYS[nth].into(),
            Self::Skewed => key(rng.range_log(1, KEYS)),
            _ => key(rng.below(KEYS)),
        });
        if let Some(name) = self.key_space(client) {
            let ([key, _], link) = (keys, link.clone());
            let put = Write::Txn(TxnRequest::of(PutRequest {
                key,
                value: VALUE,
                ..PutRequest::default()
            }));
            return Box::pin(async move {
                link.last_reply(Wait::Call(put.body(name.as_bytes())))
                    .await
                    .map(drop)
            });
        } else if self == Self::Tikv {
            return Box::pin(read_and_write(Txn::new(link.clone()), keys));
        }
        let set = |key| vec!["SET".into(), key, VALUE];
        let [first, second] = keys.map(set);
        let commands = match self {
            Self::Keys | Self::Databases => vec![first],
            Self::Pipelines => (0..PIPELINE_LENGTH).map(|_| set(key(rng.below(KEYS)))).collect(),
            _ => vec![vec!["MULTI".into()], first, second, vec!["EXEC".into()]],
        };
        pipeline(link, commands)
    }
}

fn key(number: u64) -> Bytes {
    format!("key:{number:06}").into()
}

fn pipeline(link: &ClientLink, commands: Vec<Vec<Bytes>>) -> Operation {
    let link = link.clone();
    Box::pin(async move { link.send(commands).await.map(drop) })
}

async fn read_and_write(txn: Txn<ClientLink>, keys: [Bytes; 2]) -> Result<(), Error> {
    let work = async |transaction: &mut Transaction<ClientLink>| {
        for key in &keys {
            transaction.get(key).await?;
            transaction.put(key, VALUE);
        }
        Ok(())
    };
    txn.transaction(work).await
}

impl fmt::Display for BenchmarkLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for BenchmarkLoad {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|load| load.name() == text);
        found.ok_or_else(|| format!("the loads are {}", Self::ALL.map(Self::name).join(", ")))
    }
}
