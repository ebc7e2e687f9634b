//! etcd's `Range` call: reads a range of keys at a revision.
//!
//! The scan goes over the *heads*: one small row for each key, which describes its newest version. Only a key that has
//! changed since the revision needs a seek among its versions, and only the keys that are returned need their values.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::cmp::Ordering;

use bytes::Bytes;
use prost::Message;
use quorate_proto::limits;
use quorate_storage::claims;
use quorate_storage::engine::{EngineError, View};

use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::messages::etcd::{KeyValue, RangeRequest, RangeResponse, ResponseHeader, SortOrder, SortTarget};
use crate::messages::inner::{RangePage, RangeQuery, State};
use crate::rows::{Record, Rows};

/// About what a pair takes in memory besides its key and value. All replicas must count the same.
const PAIR_BYTES: usize = 96;
/// About what the rows take that its key and value are slices of.
const ALLOCATION_BYTES: usize = 64;

/// The header of a response. The front end adds the ids.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}

/// The size at which a page of keys, events or leases ends.
pub(crate) fn page_bytes() -> usize {
    limits::current().ordered_answer / 32
}

/// How much more a response may have.
pub(crate) struct Room {
    /// Bytes of keys and values.
    bytes: usize,
    /// Short keys take many times their length in memory, so the budget limits a response too (A13).
    budget_bytes: u64,
    held_bytes: u64,
}

impl Room {
    pub(crate) fn of_read() -> Self {
        Self::within(claims::read_bytes_max())
    }

    pub(crate) fn within(budget_bytes: Option<u64>) -> Self {
        Self {
            bytes: limits::current().ordered_answer,
            budget_bytes: budget_bytes.unwrap_or(u64::MAX),
            held_bytes: 0,
        }
    }

    /// Takes the room for a key or a pair.
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(Error::ResponseTooLarge)?;
        self.held_bytes += (bytes + PAIR_BYTES + ALLOCATION_BYTES) as u64;
        if self.held_bytes > self.budget_bytes {
            return Err(Error::ResponseTooLarge);
        }
        claims::block(self.held_bytes);
        Ok(())
    }

    pub(crate) fn take_pair(&mut self, pair: KeyValue) -> Result<KeyValue, Error> {
        self.take(pair.encoded_len()).map(|()| pair)
    }
}

impl RangeRequest {
    /// Whether it leaves keys out for their revisions.
    #[must_use]
    pub fn has_filters(&self) -> bool {
        [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ] != [0; 4]
    }

    fn passes(&self, record: &Record) -> bool {
        let is_within = |revision, min, max| min <= revision && (max == 0 || revision <= max);
        is_within(record.id.revision, self.min_mod_revision, self.max_mod_revision)
            && is_within(
                record.create_revision,
                self.min_create_revision,
                self.max_create_revision,
            )
    }

    fn pairs_max(&self) -> usize {
        usize::try_from(self.limit)
            .ok()
            .filter(|limit| *limit > 0)
            .unwrap_or(usize::MAX)
    }
}

impl State {
    /// Checks that a read at this revision is possible. 0 or less stands for the newest.
    pub(crate) fn check_revision(&self, revision: i64) -> Result<(), Error> {
        match revision {
            ..=0 => Ok(()),
            _ if revision > self.revision => Err(Error::FutureRevision),
            _ if revision < self.compacted => Err(Error::Compacted),
            _ => Ok(()),
        }
    }
}

/// The keys that exist at a revision, or now if that is 0 or less.
pub(crate) fn live<'a>(
    view: &'a dyn View,
    rows: &'a Rows,
    keys: Keys<'_>,
    revision: i64,
    is_descending: bool,
) -> impl Iterator<Item = Result<(Bytes, Record), EngineError>> + use<'a> {
    let at_revision = move |(key, head): (Bytes, Record)| {
        let record = if revision <= 0 || head.id.revision <= revision {
            Some(head).filter(Record::is_live)
        } else {
            rows.record_at(view, &key, revision)?
        };
        Ok(record.map(|record| (key, record)))
    };
    let heads = rows.heads(view, keys, is_descending);
    heads.filter_map(move |head| head.and_then(at_revision).transpose())
}

/// A read of a range. Its revision must have been checked.
pub(crate) struct RangeRead<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) rows: &'a Rows,
    pub(crate) request: &'a RangeRequest,
}

/// Reads the first page of a range. Only one in the order of its keys is ever cut.
pub(crate) fn page(
    view: &dyn View,
    rows: &Rows,
    state: &State,
    query: &RangeQuery,
) -> Result<RangePage, Stop> {
    let request = query.request.as_ref().ok_or(Error::Malformed)?;
    state.check_revision(request.revision)?;
    let (read, room) = (RangeRead { view, rows, request }, &mut Room::of_read());
    let (mut response, is_cut) = match request.sort_target {
        SortTarget::KEY => read.by_key(room, page_bytes(), query.skips_count)?,
        _ => (read.sorted(room)?, false),
    };
    response.header = header(state.revision);
    Ok(RangePage {
        response: Some(response),
        is_cut,
    })
}

impl RangeRead<'_> {
    /// Reads the whole range. The response lacks its header.
    pub(crate) fn whole(&self, room: &mut Room) -> Result<RangeResponse, Stop> {
        match self.request.sort_target {
            SortTarget::KEY => Ok(self.by_key(room, usize::MAX, false)?.0),
            _ => self.sorted(room),
        }
    }

    fn live(&self, is_descending: bool) -> impl Iterator<Item = Result<(Bytes, Record), EngineError>> {
        let keys = Keys::of(&self.request.key, &self.request.range_end);
        live(self.view, self.rows, keys, self.request.revision, is_descending)
    }

    /// The pair as the client gets it.
    fn pair(&self, key: Bytes, record: Record) -> Result<KeyValue, EngineError> {
        match (self.request.keys_only, self.request.sort_target) {
            (false, _) => self.rows.version(self.view, &key, record.id),
            (true, SortTarget::VALUE) => Ok(record.pair(key, Bytes::new())),
            // etcd answers from its index then, which has no leases.
            (true, _) => Ok(Record { lease: 0, ..record }.pair(key, Bytes::new())),
        }
    }

    /// Reads in the order of the keys. The flag says that the response was cut after `page_bytes`.
    fn by_key(
        &self,
        room: &mut Room,
        page_bytes: usize,
        skips_count: bool,
    ) -> Result<(RangeResponse, bool), Stop> {
        let (request, mut response, mut bytes) = (self.request, RangeResponse::default(), 0);
        for found in self.live(request.sort_order == SortOrder::DESCEND) {
            let (key, record) = found?;
            response.count += 1;
            if request.count_only || response.more || !request.passes(&record) {
                continue;
            }
            if response.kvs.len() < request.pairs_max() && bytes < page_bytes {
                let pair = room.take_pair(self.pair(key, record)?)?;
                bytes += pair.key.len() + pair.value.len() + PAIR_BYTES / 4;
                response.kvs.push(pair);
            } else {
                response.more = true;
                if skips_count {
                    break;
                }
            }
        }
        let is_cut = response.more && response.kvs.len() < request.pairs_max();
        Ok((response, is_cut))
    }

    /// Reads in another order, in which equal pairs ascend by key. With a limit, it keeps at most twice that many pairs.
    fn sorted(&self, room: &mut Room) -> Result<RangeResponse, Stop> {
        let (request, mut response) = (self.request, RangeResponse::default());
        let bytes_of = |(key, _, value): &Candidate| key.len() + value.len() + PAIR_BYTES;
        let (mut best, mut bytes) = (Vec::new(), 0);
        let mut keep_best = |best: &mut Vec<Candidate>| {
            best.sort_by(|one, other| self.compare(one, other));
            response.more |= best.len() > request.pairs_max();
            best.truncate(request.pairs_max());
        };
        for found in self.live(false) {
            let (key, record) = found?;
            response.count += 1;
            if request.count_only || !request.passes(&record) {
                continue;
            }
            let value = match request.sort_target {
                SortTarget::VALUE => self.rows.version(self.view, &key, record.id)?.value,
                _ => Bytes::new(),
            };
            best.push((key, record, value));
            bytes += best.last().map_or(0, bytes_of);
            if best.len() / 2 >= request.pairs_max() {
                keep_best(&mut best);
                bytes = best.iter().map(bytes_of).sum();
            }
            // The candidates may take twice the room of the response, because up to half of them are dropped.
            Room::within(None).take(bytes / 2)?;
            claims::block(bytes as u64);
        }
        keep_best(&mut best);
        for (key, record, _) in best {
            response.kvs.push(room.take_pair(self.pair(key, record)?)?);
        }
        Ok(response)
    }

    fn compare(&self, (_, one, one_value): &Candidate, (_, other, other_value): &Candidate) -> Ordering {
        let ascending = match self.request.sort_target {
            SortTarget::VERSION => one.version.cmp(&other.version),
            SortTarget::CREATE => one.create_revision.cmp(&other.create_revision),
            SortTarget::MOD => one.id.revision.cmp(&other.id.revision),
            _ => one_value.cmp(other_value),
        };
        match self.request.sort_order {
            SortOrder::DESCEND => ascending.reverse(),
            _ => ascending,
        }
    }
}

/// A key that may be in a sorted response, with its value if the order needs that.
type Candidate = (Bytes, Record, Bytes);
