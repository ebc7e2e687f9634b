//! Serves etcd's range reads of any size, in bounded memory. The shard answers a page at a time, and all pages are read
//! at the revision of the first. A compaction may pass that revision between two pages. A client that has asked for the
//! newest revision must not notice, so the read then begins anew on a *view*, a snapshot that the shard's leader keeps open.
//!
//! etcd's responses count all keys of the range, however few they return. Kubernetes lists in pages, each of which would
//! count the rest again. So the node remembers the count for the request that it expects next. If other nodes have
//! served some pages meanwhile, it counts only the keys of those pages, and subtracts them.

use std::sync::Arc;

use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::messages::etcd::{
    KeyValue, RangeRequest, RangeResponse, ResponseHeader, SortOrder, SortTarget,
};
use quorate_model_etcd::messages::inner::{RangePage, RangeQuery};
use quorate_model_etcd::{Error, Keys, Read, check_range};
use quorate_proto::Feature;
use quorate_tikv::transport::{Reply, Spool};
use tonic::Status;

use crate::errors::{self, refusal};
use crate::exchange::{Requests, Responses};
use crate::node::Permit;
use crate::session::{Session, revision_of};
use crate::tenant::RangeAt;
use crate::view::{View, with_view};

/// The number of the field `kvs` in a `RangeResponse`, and of that response in a `RangeStreamResponse`.
const KVS: u32 = 2;
const PART: u32 = 1;
/// The most remembered counts of a key space, and the most bytes of the keys of one.
const COUNTS_MAX: usize = 256;
const COUNT_KEY_BYTES_MAX: usize = 2 << 10;
/// How often a read begins anew in a cluster whose version cannot read views yet.
const RESTARTS_MAX: u32 = 3;

struct Pages<'a> {
    session: &'a Session,
    /// Without a view, each page is read from the current state.
    view: Option<View>,
    /// What is left to read.
    rest: Option<RangeRequest>,
    /// The header, `more` and `count` of the response.
    summary: RangeResponse,
    returned: i64,
}

impl<'a> Pages<'a> {
    /// The request must have passed [`check_range`].
    fn new(session: &'a Session, view: Option<View>, request: RangeRequest) -> Self {
        Self {
            session,
            view,
            rest: Some(request),
            summary: RangeResponse::default(),
            returned: 0,
        }
    }

    /// Reads the next page. After the last one, `rest` is `None`.
    async fn next(&mut self) -> Result<Vec<KeyValue>, Status> {
        let Some(mut request) = self.rest.take() else {
            return Ok(Vec::new());
        };
        let is_first = self.summary.header.is_none();
        let is_plain =
            request.sort_target == SortTarget::KEY && !request.has_filters() && !request.count_only;
        let returns_all = is_plain && request.limit <= 0;
        let is_paged = is_plain && request.limit > 0 && request.sort_order != SortOrder::DESCEND;
        let remembered = match is_first && is_paged && request.revision > 0 {
            true => Box::pin(self.recall(&request)).await,
            false => None,
        };
        let skips_count = !is_first || returns_all || remembered.is_some();
        let read = Read::Range(RangeQuery {
            request: Some(request.clone()),
            skips_count,
            reads_import: false,
        });
        let page: RangePage = if let Some(view) = &self.view {
            Box::pin(view.read(read)).await?
        } else if is_first && request.serializable {
            let revision = |page: &RangePage| {
                page.response
                    .as_ref()
                    .map_or(0, |range| revision_of(&range.header))
            };
            self.session
                .read_serializable(read, self.session.nearest(), revision)
                .await?
        } else {
            self.session.read_linearizable(read).await?
        };
        let RangeResponse {
            header,
            kvs,
            more,
            count,
        } = page.response.unwrap_or_default();
        if is_first {
            self.summary.header = self.session.header(revision_of(&header));
            self.summary.count = remembered.unwrap_or(count);
        }
        self.returned += kvs.len() as i64;
        self.summary.more = more;
        if returns_all {
            self.summary.count = self.returned;
        }
        if let Some(last) = kvs.last().filter(|_| more) {
            if request.revision <= 0 {
                request.revision = revision_of(&header);
            }
            match request.sort_order {
                SortOrder::DESCEND => request.range_end = last.key.to_vec().into(),
                _ => request.key = [&last.key[..], &[0]].concat().into(),
            }
            if page.is_cut {
                request.limit = (request.limit.max(0) - kvs.len() as i64).max(0);
                self.rest = Some(request);
            } else if is_paged {
                self.remember(&request);
            }
        }
        Ok(kvs)
    }

    /// The count for a page, from what an earlier page of the same list has left.
    async fn recall(&self, request: &RangeRequest) -> Option<i64> {
        let (revision, range_end, key) = name_of(request);
        let (earlier, left) = {
            let mut counts = self.session.tenant.counts();
            let of_list = (revision, range_end.clone(), Vec::new())..=(revision, range_end, key);
            let nearest = counts.range(of_list).next_back()?.0.clone();
            let left = counts.remove(&nearest)?;
            (nearest.2, left)
        };
        if earlier == request.key {
            return Some(left);
        } else if !Keys::of(&earlier, &request.range_end).contains(&request.key) {
            return None;
        }
        let passed = RangeQuery {
            request: Some(RangeRequest {
                key: earlier.into(),
                range_end: request.key.clone(),
                revision,
                count_only: true,
                ..RangeRequest::default()
            }),
            ..RangeQuery::default()
        };
        // The keys of a past revision are the same on every replica that has it. They need not be the client's.
        let passed: RangePage = self
            .session
            .as_node()
            .read(Read::Range(passed), ReadFrom::Stale)
            .await
            .ok()?;
        Some(left - passed.response?.count)
    }

    fn remember(&self, next: &RangeRequest) {
        let mut counts = self.session.tenant.counts();
        if counts.len() >= COUNTS_MAX {
            counts.clear();
        }
        if next.key.len() + next.range_end.len() <= COUNT_KEY_BYTES_MAX {
            counts.insert(name_of(next), self.summary.count - self.returned);
        }
    }

    /// Adds the next page to a response, and after the last one the summary.
    async fn spool_next(&mut self, spool: &mut Spool) -> Result<(), Status> {
        for pair in self.next().await? {
            spool.field(KVS, &pair).await?;
        }
        if self.rest.is_none() {
            spool.write(&prost::Message::encode_to_vec(&self.summary)).await?;
        }
        Ok(())
    }

    /// The whole response.
    async fn spool_all(mut self) -> Result<Reply, Status> {
        let mut spool = Spool::new(&self.session.budget);
        while self.rest.is_some() {
            self.spool_next(&mut spool).await?;
        }
        Ok(spool.finish()?)
    }

    /// The CRC-32C of all pairs, and the header of the first page.
    async fn hash_all(mut self) -> Result<(u32, Option<ResponseHeader>), Status> {
        // As in etcd, the hash of an empty key space is not 0, which JSON would leave out.
        let mut hash = crc32c::crc32c(b"key");
        while self.rest.is_some() {
            for pair in self.next().await? {
                hash = crc32c::crc32c_append(hash, &prost::Message::encode_length_delimited_to_vec(&pair));
            }
        }
        Ok((hash, self.summary.header))
    }
}

fn name_of(request: &RangeRequest) -> RangeAt {
    (request.revision, request.range_end.to_vec(), request.key.to_vec())
}

/// Gives the pages of a range to `consume`, and a second time from a view if a compaction has overtaken the first.
async fn read_whole<'a, T, F>(
    session: &'a Session,
    request: RangeRequest,
    consume: impl Fn(Pages<'a>) -> F,
) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    check_range(&request).map_err(refusal)?;
    let read = |view| consume(Pages::new(session, view, request.clone()));
    let mut restarts_left = RESTARTS_MAX;
    loop {
        match read(None).await {
            Err(status)
                if errors::is(&status, Error::Compacted) && request.revision <= 0 && restarts_left > 0 =>
            {
                restarts_left -= 1;
            }
            result => return result,
        }
        // Until an upgrade is finished, only clients compact, so a plain retry will do.
        if session.facts().cluster_version >= Feature::EtcdAdministration.since() {
            let turn: Permit = Arc::new(Arc::clone(&session.tenant.ranges_in_view).acquire_owned().await);
            return Box::pin(with_view(session, &turn, |view| read(Some(view)))).await;
        }
    }
}

pub(crate) async fn unary(session: &Session, request: RangeRequest) -> Result<Reply, Status> {
    read_whole(session, request, Pages::spool_all).await
}

/// Sends each page as it is read. So it cannot begin anew, and fails if a compaction overtakes it.
pub(crate) async fn stream(
    session: &Session,
    mut requests: Requests,
    mut responses: Responses<'_>,
) -> Result<(), Status> {
    let request: RangeRequest = requests.only().await?;
    check_range(&request).map_err(refusal)?;
    if request.sort_order != SortOrder::NONE
        && (request.sort_order, request.sort_target) != (SortOrder::ASCEND, SortTarget::KEY)
    {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    } else if request.has_filters() {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }
    let mut pages = Pages::new(session, None, request);
    while pages.rest.is_some() {
        let mut spool = Spool::new(&session.budget);
        pages.spool_next(&mut spool).await?;
        responses.send(session, spool.finish()?.nested(PART)).await?;
    }
    Ok(())
}

/// The CRC-32C of all keys at a revision, with their values, revisions, versions and leases; and the header of the first
/// page. The pages come from the node's own replica if it has one, so the hashes of several nodes compare their replicas.
/// Only if a compaction overtakes a hash of the newest revision do they come from the leader's view.
pub(crate) async fn hash(session: &Session, revision: i64) -> Result<(u32, Option<ResponseHeader>), Status> {
    let [key, range_end] = Keys::with_prefix(b"").map(Into::into);
    let request = RangeRequest {
        key,
        range_end,
        revision,
        ..RangeRequest::default()
    };
    read_whole(session, request, Pages::hash_all).await
}

/// The first page of a range, for the front end's own small reads.
pub(crate) async fn first_page(session: &Session, request: RangeRequest) -> Result<RangeResponse, Status> {
    check_range(&request).map_err(refusal)?;
    let mut pages = Pages::new(session, None, request);
    let kvs = pages.next().await?;
    Ok(RangeResponse { kvs, ..pages.summary })
}
