//! Requests to the controller: where shards and stores are, and timestamps. Any node forwards them to the controller's
//! leader.

use std::ops::Range;

use quorate_client_core::Effect;

use crate::client::{Client, RoutedCommand};
use crate::resp::Reply;
use crate::slots::slot_of;
use crate::{Error, Reason};

/// A shard, as its leader last reported it to the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shard {
    /// Its id.
    pub id: u64,
    /// The slots of its keys. Shard 0, which belongs to the controller, has none, and neither has an ordered shard.
    pub slots: Range<u16>,
    /// The store that leads it, if known.
    pub leader: Option<u64>,
    /// The stores that hold a replica, in ascending order.
    pub stores: Vec<u64>,
    /// Raised by each split.
    pub version: u64,
    /// Raised by each change of its members.
    pub conf_ver: u64,
}

/// A store: one node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Store {
    /// Its id.
    pub id: u64,
    /// Whether it is reachable: `up`, `unheard` or `down`.
    pub state: String,
    /// Its administrative state: `active`, `draining` or `removed`.
    pub service: String,
    /// Where clients reach it, `host:port`. Empty if the store was removed.
    pub client: String,
}

impl Client {
    /// The shard that holds a key. `None` if its leader has not reported to the controller's current leader yet.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn shard_of(&self, key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error> {
        self.one_shard("SLOT", slot_of(key.as_ref()).into()).await
    }

    /// The shard whose slots come just before those of the shard that holds `key`. `None` if there is none, or if it
    /// has not reported yet (see [`Client::shard_of`]).
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn shard_before(&self, key: impl AsRef<[u8]>) -> Result<Option<Shard>, Error> {
        self.one_shard("BEFORE", slot_of(key.as_ref()).into()).await
    }

    /// The shard with this id. `None` if there is none, or if it has not reported yet (see [`Client::shard_of`]).
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn shard(&self, id: u64) -> Result<Option<Shard>, Error> {
        self.one_shard("SHARD", id).await
    }

    /// Up to `limit` shards in slot order, starting with the one that holds `slot`. Shards whose leader has not
    /// reported yet are missing.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A slot that does not exist is refused.
    pub async fn shards_from(&self, slot: u16, limit: u16) -> Result<Vec<Shard>, Error> {
        let (slot, limit) = (slot.to_string(), limit.to_string());
        self.find(&["MAP", "FROM", &slot, &limit], shard).await
    }

    /// The store with this id. `None` if there is none.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn store(&self, id: u64) -> Result<Option<Store>, Error> {
        Ok(self.find(&["REGISTRY", &id.to_string()], store).await?.pop())
    }

    /// Reserves `count` consecutive timestamps, 1 to 262144, and returns the first. Timestamps are unique, and higher
    /// than all that were returned before the call.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A count out of range is refused.
    pub async fn timestamps(&self, count: u32) -> Result<u64, Error> {
        match self.ask_controller(&["TSO", &count.to_string()]).await? {
            Reply::Int(first) => Ok(first as u64),
            other => Err(unexpected(&other)),
        }
    }

    async fn one_shard(&self, what: &str, number: u64) -> Result<Option<Shard>, Error> {
        Ok(self.find(&["MAP", what, &number.to_string()], shard).await?.pop())
    }

    async fn find<T>(&self, words: &[&str], read: fn(&[Reply]) -> Option<T>) -> Result<Vec<T>, Error> {
        let reply = self.ask_controller(words).await?;
        let rows = match &reply {
            Reply::Array(rows) => rows.iter().map(|row| match row {
                Reply::Array(fields) => read(fields),
                _ => None,
            }),
            other => return Err(unexpected(other)),
        };
        rows.collect::<Option<_>>().ok_or_else(|| unexpected(&reply))
    }

    async fn ask_controller(&self, words: &[&str]) -> Result<Reply, Error> {
        let mut args: Vec<&[u8]> = vec![b"QUORATE"];
        args.extend(words.iter().map(|word| word.as_bytes()));
        let request = RoutedCommand {
            effect: Effect::Read,
            key: None,
            args: &args,
        };
        self.run(request).await
    }
}

fn unexpected(reply: &Reply) -> Error {
    Error::Unavailable(Reason::Server(format!("unexpected reply: {reply:?}")))
}

/// The value of the field with this name.
fn field<'a>(fields: &'a [Reply], name: &str) -> Option<&'a Reply> {
    let mut pairs = fields.as_chunks().0.iter();
    let is_it = |pair: &&[Reply; 2]| matches!(&pair[0], Reply::Bulk(found) if found == name.as_bytes());
    pairs.find(is_it).map(|pair| &pair[1])
}

fn number(fields: &[Reply], name: &str) -> Option<u64> {
    match field(fields, name)? {
        Reply::Int(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

fn text(fields: &[Reply], name: &str) -> Option<String> {
    match field(fields, name)? {
        Reply::Bulk(text) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    }
}

fn shard(fields: &[Reply]) -> Option<Shard> {
    let slot = |name| Some(u16::try_from(number(fields, name)?).unwrap_or(u16::MAX));
    let Reply::Array(stores) = field(fields, "stores")? else {
        return None;
    };
    let store = |reply: &Reply| match reply {
        Reply::Int(store) => u64::try_from(*store).ok(),
        _ => None,
    };
    Some(Shard {
        id: number(fields, "shard")?,
        slots: match (slot("first-slot"), slot("last-slot")) {
            (Some(first), Some(last)) => first..last.checked_add(1)?,
            _ => 0..0,
        },
        leader: number(fields, "leader"),
        stores: stores.iter().map(store).collect::<Option<_>>()?,
        version: number(fields, "version")?,
        conf_ver: number(fields, "conf-ver")?,
    })
}

fn store(fields: &[Reply]) -> Option<Store> {
    Some(Store {
        id: number(fields, "store")?,
        state: text(fields, "state")?,
        service: text(fields, "service")?,
        client: text(fields, "client")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(pairs: &[(&str, Reply)]) -> Vec<Reply> {
        let pair = |(name, value): &(&str, Reply)| [Reply::Bulk(name.as_bytes().into()), value.clone()];
        pairs.iter().flat_map(pair).collect()
    }

    #[test]
    fn rows_are_read_by_field_name_and_invalid_ones_refused() {
        let pairs = [
            ("shard", Reply::Int(7)),
            ("first-slot", Reply::Int(10)),
            ("last-slot", Reply::Int(16_383)),
            ("leader", Reply::Nil),
            ("stores", Reply::Array(vec![Reply::Int(1), Reply::Int(3)])),
            ("conf-ver", Reply::Int(4)),
            ("version", Reply::Int(2)),
            ("unheard of", Reply::Nil),
        ];
        let wanted = Shard {
            id: 7,
            slots: 10..16_384,
            leader: None,
            stores: vec![1, 3],
            version: 2,
            conf_ver: 4,
        };
        assert_eq!(shard(&row(&pairs)), Some(wanted));
        assert_eq!(shard(&row(&pairs[1..])), None, "without an id");
        let mut wrong = pairs.clone();
        wrong[4].1 = Reply::Array(vec![Reply::Nil]);
        assert_eq!(shard(&row(&wrong)), None);
        wrong[4].1 = Reply::Int(3);
        assert_eq!(shard(&row(&wrong)), None);
        assert_eq!(store(&row(&pairs)), None);
    }
}
