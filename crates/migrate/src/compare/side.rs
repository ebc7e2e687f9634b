//! One side of a comparison: a Quorate cluster, a Redis, or the masters of a Redis Cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use quorate_client::slots::SlotMap;
use quorate_model_redis::DATABASES;

use super::fingerprint::{self, Dialect, Fingerprint};
use crate::bookkeeping::{is_bookkeeping, is_importing};
use crate::failure::Failure;
use crate::link::{Link, LinkError, databases};
use crate::read::masters::{Master, masters};
use crate::redis::Server;
use crate::remote::{Remote, checked_reply};

pub(super) struct Side {
    servers: Vec<Remote>,
    /// Which server has a key. It is empty unless the side is a Redis Cluster.
    slots: SlotMap,
    /// The masters of a Redis as they were at the start.
    masters: Option<Vec<Master>>,
    dialect: Dialect,
    /// The databases that exist. Any other counts as empty.
    pub(super) databases: BTreeSet<u64>,
}

/// How far the scan of a database has come.
#[derive(Default)]
pub(super) struct Scan {
    server: usize,
    cursor: Option<String>,
}

impl Side {
    /// `endpoint` is used if `first` is a Redis.
    pub(super) fn new(mut first: Remote, endpoint: &Endpoint, retry_for: Duration) -> Result<Self, Failure> {
        let (masters, withholds_deadlines) = match &mut first {
            Remote::Quorate(cluster) => (None, is_importing(cluster)?),
            Remote::Redis(_) => (Some(masters(endpoint, |_, _| Ok(()))?), false),
        };
        let is_unknown = |reply| matches!(reply, Reply::Error(why) if why.starts_with("ERR unknown command"));
        let dialect = Dialect {
            has_expire_time: !is_unknown(first.retry(|link| link.ask(&[b"PEXPIRETIME", b""]))?),
            has_field_deadlines: !is_unknown(
                first.retry(|link| link.ask(&[b"HTTL", b"", b"FIELDS", b"1", b""]))?,
            ),
            withholds_deadlines,
        };
        let (mut databases, mut slots, mut servers) =
            (first.retry(existing_databases)?, SlotMap::default(), Vec::new());
        if matches!(&first, Remote::Redis(redis) if redis.is_of_cluster) {
            slots.take(&first.retry(|link| link.expect("CLUSTER SLOTS"))?, &endpoint.addr);
            for addr in slots.addrs() {
                let mut master = Remote::of_redis(endpoint, Server::open_member(endpoint, addr)?, retry_for);
                databases.extend(master.retry(existing_databases)?);
                servers.push(master);
            }
        } else {
            servers.push(first);
        }
        Ok(Self {
            servers,
            slots,
            masters,
            dialect,
            databases,
        })
    }

    /// Fails if the scans may have missed keys.
    pub(super) fn check_scans(&self, endpoint: &Endpoint) -> Result<(), Failure> {
        match &self.masters {
            Some(before) if *before != masters(endpoint, |_, _| Ok(()))? => Err(Failure::new(
                "Redis was restarted or has moved slots, so keys may have been missed; compare again",
            )),
            _ => Ok(()),
        }
    }

    /// The next page of keys, or `None` at the end.
    pub(super) fn next_keys(
        &mut self,
        database: u64,
        scan: &mut Scan,
    ) -> Result<Option<Vec<Bytes>>, Failure> {
        if scan.server == self.servers.len() || !self.databases.contains(&database) {
            return Ok(None);
        }
        let (next, keys) = self.on(scan.server, database, |link| {
            link.scan(scan.cursor.as_deref().unwrap_or("0"))
        })?;
        scan.server += usize::from(next.is_none());
        scan.cursor = next;
        Ok(Some(
            keys.into_iter()
                .filter(|key| !is_bookkeeping(key))
                .map(Bytes::from)
                .collect(),
        ))
    }

    pub(super) fn fingerprints(
        &mut self,
        database: u64,
        keys: &[Bytes],
    ) -> Result<Vec<Option<Fingerprint>>, Failure> {
        let dialect = self.dialect;
        self.read(database, keys, |link, keys| {
            fingerprint::read(link, dialect, keys)
        })
    }

    /// The replies to DUMP; `None` for a key that does not exist.
    pub(super) fn dumps(&mut self, database: u64, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Failure> {
        self.read(database, keys, |link, keys| {
            keys.iter().for_each(|key| link.push(&[b"DUMP", key]));
            let payload = |_| match checked_reply(link, "DUMP")? {
                Reply::Bulk(payload) => Ok(Some(payload.into())),
                _ => Ok(None),
            };
            keys.iter().map(payload).collect()
        })
    }

    /// The keys among these that the side does not have.
    pub(super) fn absent(&mut self, database: u64, keys: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
        let exist = self.read(database, keys, |link, keys| {
            keys.iter().for_each(|key| link.push(&[b"EXISTS", key]));
            keys.iter()
                .map(|_| Ok(checked_reply(link, "EXISTS")? == Reply::Int(1)))
                .collect()
        })?;
        Ok(keys
            .iter()
            .zip(exist)
            .filter(|(_, exists)| !exists)
            .map(|(key, _)| key.clone())
            .collect())
    }

    /// Lets each server read its keys. A key that the side cannot have gets the default.
    fn read<T: Clone + Default>(
        &mut self,
        database: u64,
        keys: &[Bytes],
        read: impl Fn(&mut Link, &[Bytes]) -> Result<Vec<T>, LinkError>,
    ) -> Result<Vec<T>, Failure> {
        let mut results = vec![T::default(); keys.len()];
        for server in 0..self.servers.len() {
            let may_have = |key: &Bytes| match self.servers[server] {
                Remote::Quorate(_) => key.len() <= quorate_model_redis::KEY_BYTES_MAX,
                Remote::Redis(_) => self.slots.node_of(key).unwrap_or(0) == server,
            };
            let (places, own): (Vec<_>, Vec<_>) = keys
                .iter()
                .cloned()
                .enumerate()
                .filter(|(_, key)| may_have(key))
                .unzip();
            if !own.is_empty() && self.databases.contains(&database) {
                for (place, result) in places
                    .into_iter()
                    .zip(self.on(server, database, |link| read(link, &own))?)
                {
                    results[place] = result;
                }
            }
        }
        Ok(results)
    }

    fn on<T>(
        &mut self,
        server: usize,
        database: u64,
        work: impl Fn(&mut Link) -> Result<T, LinkError>,
    ) -> Result<T, Failure> {
        self.servers[server].retry(|link| {
            // Some services with one database have no SELECT.
            if self.databases.len() > 1 {
                link.expect(&format!("SELECT {database}"))?;
            }
            work(link)
        })
    }
}

/// The databases up to 15 that can be selected, and the others that have keys.
fn existing_databases(link: &mut Link) -> Result<BTreeSet<u64>, LinkError> {
    let listed = databases(&link.info("INFO keyspace")?)
        .into_iter()
        .map(|(database, _)| database);
    let mut all = BTreeSet::from_iter(listed.chain([0]));
    for database in 1..u64::from(DATABASES) {
        match link.ask(&[b"SELECT", database.to_string().as_bytes()])? {
            Reply::Error(why) if why.starts_with("ERR") => break,
            error @ Reply::Error(_) => return Err(link.unexpected("SELECT", &error)),
            _ => all.insert(database),
        };
    }
    Ok(all)
}
