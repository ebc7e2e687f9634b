//! Sends a batch of an import's or a restore's writes to the cluster so that each write runs once and in its order,
//! however often the batch is sent.
//!
//! When a leader changes, one write of a pipeline may fail while the next one succeeds, and a retry would reorder them.
//! So requests in flight never depend on each other: all writes of a batch that may share a key (same slot, or same
//! unsharded database) form one transaction, and a batch is answered before the next is sent. Each request is wrapped in
//! Quorate's command `ONCE`, which gives it a session id and a sequence number. By those the shard deduplicates retries.
//!
//! A node keeps a connection's transactions in order across slots, which costs a commit for each, or a trip through the
//! coordinator. Plain writes do not wait for each other, and share their commits. So writes that are known to share no
//! key are sent without a transaction.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_text::phrases;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::failure::{Cause, Failure};
use crate::link::{Link, LinkError};
use crate::plan::{Reach, Write};

/// A shard rewrites the answers that it holds for a session with each write, so a batch is spread over many.
const SESSIONS: usize = 256;
/// So many consecutive requests use the same session. Requests are sorted by slot, so a shard applies them one after the
/// other, and rewrites the session's answers only once.
const RUN_LENGTH: NonZeroUsize = NonZeroUsize::new(32).unwrap();
/// So many writes to one slot are cheaper as one transaction, even if their order does not matter.
const TRANSACTION_WRITES_MIN: usize = 256;
/// A batch with at least this many requests is sent straight to the shards' leaders, which costs a CLUSTER SLOTS.
const DIRECT_REQUESTS_MIN: usize = 1000;
/// Half of the shortest `session_ttl_s`. Newer sessions also leave more time for resuming.
pub(crate) const SESSION_AGE_MAX: Duration = Duration::from_secs(300);

/// The session ids and sequence numbers for a batch's requests, whose runs use the sessions round-robin.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sessions {
    ids: Vec<String>,
    /// The number of each session's first request.
    first: usize,
    /// [`RUN_LENGTH`] when the sessions were opened, because a resumed batch must get the same numbers.
    run_length: NonZeroUsize,
    /// When the sessions were opened. `None` if they were loaded from the state file.
    #[serde(skip)]
    opened: Option<Instant>,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            ids: Vec::new(),
            first: 0,
            run_length: RUN_LENGTH,
            opened: None,
        }
    }
}

impl Sessions {
    /// Advances the sequence numbers past a batch of `writes` writes, or opens new sessions if these are too old.
    pub(crate) fn advance(&mut self, cluster: &mut Cluster, writes: usize) -> Result<(), Failure> {
        if self
            .opened
            .is_some_and(|opened| opened.elapsed() < SESSION_AGE_MAX)
        {
            self.first += writes.div_ceil(SESSIONS).next_multiple_of(RUN_LENGTH.get());
            return Ok(());
        }
        self.ids = cluster.retry(|link| {
            (0..SESSIONS).for_each(|_| link.push(&[b"ONCE", b"OPEN"]));
            let id = |_| match link.reply()? {
                Reply::Bulk(id) => Ok(String::from_utf8_lossy(&id).into_owned()),
                other => Err(link.unexpected("ONCE OPEN", &other)),
            };
            (0..SESSIONS).map(id).collect()
        })?;
        (self.first, self.run_length, self.opened) = (1, RUN_LENGTH, Some(Instant::now()));
        Ok(())
    }

    fn push(&self, link: &mut Link, request: usize, words: &[Bytes]) {
        let length = self.run_length.get();
        let (run, sessions) = (request / length, self.ids.len());
        let seq = self.first + run / sessions * length + request % length;
        let (seq, lowest) = (seq.to_string(), self.first.to_string());
        let once = ["ONCE", &self.ids[run % sessions], &seq, "ACK", &lowest].map(str::as_bytes);
        link.push(&Vec::from_iter(
            once.into_iter().chain(words.iter().map(|word| &word[..])),
        ));
    }
}

/// Writes that are sent as one.
struct WriteGroup<'w> {
    /// The request's number within the batch.
    number: usize,
    /// The writes, each with its position in the batch.
    writes: Vec<(usize, &'w Write)>,
}

impl WriteGroup<'_> {
    /// The request's only write, if it needs no transaction. A command with several keys is sent in one, because the
    /// shard would otherwise store a reply for each key.
    fn single(&self) -> Option<&Write> {
        match self.writes[..] {
            [(_, write)] if matches!(write.reach, Reach::OwnKey | Reach::Key | Reach::Libraries) => {
                Some(write)
            }
            _ => None,
        }
    }

    fn push(&self, link: &mut Link, sessions: &Sessions) {
        if let Some(write) = self.single() {
            return sessions.push(link, self.number, &write.words);
        }
        link.push(&[b"MULTI"]);
        self.writes
            .iter()
            .for_each(|(_, write)| link.push(&write.words()));
        sessions.push(link, self.number, &["EXEC".into()]);
    }

    /// A reply for each write, or the error that says why there is none yet.
    fn replies(&self, link: &mut Link) -> Result<Result<Vec<Reply>, String>, LinkError> {
        let is_single = self.single().is_some();
        // In a transaction, MULTI and each queued write have a reply before that of EXEC.
        for _ in (0..=self.writes.len()).filter(|_| !is_single) {
            if let error @ Reply::Error(_) = link.reply()? {
                return Err(link.unexpected("a write", &error));
            }
        }
        match link.reply()? {
            Reply::Error(why) if why.starts_with(phrases::SESSION_FORGOTTEN) => Err(LinkError::Permanent(Failure {
                message: "the cluster no longer knows which of the last writes have run (session_ttl_s), so the import \
                          cannot go on; remove its state to begin anew"
                    .to_owned(),
                cause: Cause::UnknownOutcome,
            })),
            Reply::Error(why) if LinkError::is_transient(&why) => Ok(Err(why)),
            // The keys are still imported if the user or the cluster cannot have libraries.
            reply if self.writes[0].1.reach == Reach::Libraries => Ok(Ok(vec![reply])),
            Reply::Error(why) if affects_all_writes(&why) => Err(link.unexpected("a write", &Reply::Error(why))),
            reply if is_single => Ok(Ok(vec![reply])),
            Reply::Array(replies) if replies.len() == self.writes.len() => Ok(Ok(replies)),
            other => Err(link.unexpected("EXEC", &other)),
        }
    }
}

/// Whether an error is about the user or the cluster rather than the write. The import stops, and can be resumed.
fn affects_all_writes(error: &str) -> bool {
    let signs = ["NOPERM", "NOAUTH", "ERR unknown command", phrases::OTHER_COMMAND];
    signs.iter().any(|sign| error.starts_with(sign)) || error.contains(phrases::FRAME_TOO_LONG)
}

/// Fails unless the user may send transactions. If MULTI were refused in a pipeline, what follows would run without a
/// session.
pub(crate) fn check_transactions(cluster: &mut Cluster) -> Result<(), Failure> {
    cluster.retry(|link| {
        link.expect("MULTI")?;
        link.expect("EXEC").map(drop)
    })
}

/// Sends a batch, and returns the reply to each write. `is_repeat` means that an earlier process may have sent it.
pub(crate) fn send(
    cluster: &mut Cluster,
    sessions: &Sessions,
    writes: &[Write],
    is_repeat: bool,
) -> Result<Vec<Reply>, Failure> {
    if let [write] = writes
        && write.reach == Reach::Flush
    {
        return Ok(vec![flush(cluster, write, is_repeat)?]);
    }
    // One more timeout for each 16 MiB. Nodes give a large command more time, too.
    let timeout = cluster.timeout * (1 + (writes.iter().map(Write::bytes).sum::<usize>() >> 24) as u32);
    let mut replies = vec![None; writes.len()];
    for (database, requests) in &requests(writes) {
        let exchange = |link: &mut Link, requests: &[&WriteGroup<'_>]| {
            link.set_timeout(timeout)?;
            // Not in the pipeline: if it were refused, the writes would go to another database.
            link.expect(&format!("SELECT {database}"))?;
            Answers::of(requests, link, sessions)
        };
        // `spread` is the number of the sharded database, the only one whose keys are divided by slot.
        if *database == cluster.shape.spread && requests.len() >= DIRECT_REQUESTS_MIN {
            let with_slots = requests.iter().map(|request| (request.writes[0].1.slot, request));
            for answers in cluster.at_leaders(with_slots, exchange)? {
                answers.put_into(&mut replies);
            }
        }
        cluster.retry(|link| {
            let open = Vec::from_iter(
                requests
                    .iter()
                    .filter(|request| replies[request.writes[0].0].is_none()),
            );
            let refusal = exchange(link, &open)?.put_into(&mut replies);
            refusal.map_or(Ok(()), |why| Err(LinkError::Transient(why)))
        })?;
    }
    Ok(Vec::from_iter(
        replies
            .into_iter()
            .map(|reply| reply.expect("every request was answered")),
    ))
}

/// What a node has answered to a pipeline of requests.
#[derive(Default)]
struct Answers {
    /// The replies, each with the position of its write in the batch.
    replies: Vec<(usize, Reply)>,
    /// A transient error, if some request has to be sent again.
    refusal: Option<String>,
}

impl Answers {
    fn of(requests: &[&WriteGroup<'_>], link: &mut Link, sessions: &Sessions) -> Result<Self, LinkError> {
        requests.iter().for_each(|request| request.push(link, sessions));
        let mut answers = Self::default();
        for request in requests {
            match request.replies(link)? {
                Ok(replies) => answers
                    .replies
                    .extend(request.writes.iter().map(|(at, _)| *at).zip(replies)),
                Err(why) => answers.refusal = Some(why),
            }
        }
        Ok(answers)
    }

    /// Fills in the batch's replies, and returns the refusal.
    fn put_into(self, replies: &mut [Option<Reply>]) -> Option<String> {
        self.replies
            .into_iter()
            .for_each(|(at, reply)| replies[at] = Some(reply));
        self.refusal
    }
}

/// Divides a batch into requests, by database. An import that resumes relies on getting the same numbers again.
fn requests(writes: &[Write]) -> BTreeMap<u64, Vec<WriteGroup<'_>>> {
    let mut by_slot: BTreeMap<(u64, u16), Vec<_>> = BTreeMap::new();
    for (at, write) in writes.iter().enumerate() {
        by_slot
            .entry((write.database, write.slot))
            .or_default()
            .push((at, write));
    }
    let (apart, together): (Vec<_>, Vec<_>) = by_slot.into_values().partition(|writes| {
        writes.len() < TRANSACTION_WRITES_MIN && writes.iter().all(|(_, write)| write.reach == Reach::OwnKey)
    });
    let mut apart = Vec::from_iter(apart.into_iter().flatten().map(|write| vec![write]));
    // A RESTORE waits for the SETs before it, but not the other way round.
    apart.sort_by_key(|writes| writes[0].1.words[0] == "SET");
    let mut databases: BTreeMap<u64, Vec<WriteGroup<'_>>> = BTreeMap::new();
    for (number, writes) in apart.into_iter().chain(together).enumerate() {
        let requests = databases.entry(writes[0].1.database).or_default();
        requests.push(WriteGroup { number, writes });
    }
    databases
}

/// Sends FLUSHALL or FLUSHDB, which cannot use a session. Running it twice is harmless, since no later write was sent
/// yet. But an unanswered attempt must not run after later writes, so each retry first waits for a node's timeout.
fn flush(cluster: &mut Cluster, write: &Write, mut is_repeat: bool) -> Result<Reply, Failure> {
    let timeout = cluster.timeout;
    cluster.retry(|link| {
        if std::mem::replace(&mut is_repeat, true) {
            std::thread::sleep(timeout);
        }
        link.expect(&format!("SELECT {}", write.database))?;
        match link.ask(&write.words())? {
            Reply::Error(why) if LinkError::is_transient(&why) || affects_all_writes(&why) => {
                Err(link.unexpected("a flush", &Reply::Error(why)))
            }
            reply => Ok(reply),
        }
    })
}
