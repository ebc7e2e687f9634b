//! The simulated archiver, which copies the shards' Raft logs for point-in-time restores. It makes the production archiver's
//! requests in the same order, but one at a time; that one cannot run here, because it needs an async runtime and files.
//!
//! Each *round* reads the shards' new entries, and stores them as one *piece* of the archive. A *base* is a shard's whole
//! state, and a *checkpoint* is a place from which every shard has one.

use quorate_archive::follow::{Error, Older, Progress, Round};
use quorate_client_core::resp::Reply;
use quorate_proto::{ArchiveAnswer, decode_archive_answer};
use quorate_storage::ShardId;

use super::link::{Action, Link};

/// The longest pause between two rounds, and the longest downtime.
const PAUSE_US_MAX: u64 = 400_000;
const DOWN_US_MAX: u64 = 5_000_000;
const REPORT_EVERY_MS: u64 = 2_000;
/// A search among the stores is given up after this many requests have failed.
const FAILURES_MAX: u32 = 3;

struct Program {
    link: Link,
    progress: Progress,
}

/// Runs until it is dropped, or gets an answer that would stop the production archiver.
pub(super) async fn run(link: Link) -> Result<(), Error> {
    while link.ask("BEGIN".into()).await.is_none() {
        link.sleep(PAUSE_US_MAX).await;
    }
    let (progress, mut reported_ms) = (link.shared().archive.resume(), 0);
    let mut program = Program {
        link: link.clone(),
        progress,
    };
    loop {
        let listed = program.round().await?;
        let records = link
            .shared()
            .archive
            .append(&mut program.progress)
            .records
            .clone();
        link.wait(Action::Check(records)).await;
        if let Some(time_ms) = link
            .newest_ms()
            .filter(|time_ms| *time_ms >= reported_ms + REPORT_EVERY_MS)
        {
            link.ask(format!("REACHED {time_ms}")).await;
            reported_ms = time_ms;
        }
        if link.has_mishap(30) {
            program
                .progress
                .begin_checkpoint(link.shared().archive.next_piece());
        }
        for shard in listed {
            program.read_base(shard).await;
        }
        if link.has_mishap(8) {
            link.sleep(DOWN_US_MAX).await;
            program.progress = link.shared().archive.resume();
        }
        link.sleep(PAUSE_US_MAX).await;
    }
}

impl Program {
    /// Reads the logs of all shards. Returns the shards that the node has listed.
    async fn round(&mut self) -> Result<Vec<ShardId>, Error> {
        self.link.wait(Action::BeginRound).await;
        let mut round = self.progress.begin_round(self.link.now_ms());
        let Some(ArchiveAnswer::Shards { shards: listed, .. }) = decode(self.link.ask("SHARDS".into()).await)
        else {
            return Ok(Vec::new());
        };
        let key_spaces = match decode(self.link.ask("CONTROLLER".into()).await) {
            Some(ArchiveAnswer::Controller { key_spaces, .. }) => Some(key_spaces),
            _ => None,
        };
        loop {
            let shards = self
                .progress
                .next_shards(&mut round, &listed, key_spaces.as_deref());
            if !shards.is_empty() {
                for shard in shards {
                    while self.read_log(&mut round, shard).await? {}
                }
            } else if let Some(shard) = self.progress.next_ended(&mut round, &listed) {
                while self.read_ended(&mut round, shard).await? {}
            } else {
                break;
            }
        }
        if let Some(key_spaces) = key_spaces {
            self.progress
                .end_round(round, &listed, &key_spaces, self.link.now_ms() + 1);
        }
        Ok(listed)
    }

    /// Reads a page of a listed shard, and returns whether the round needs more.
    async fn read_log(&mut self, round: &mut Round, shard: ShardId) -> Result<bool, Error> {
        let (index, term) = self.progress.position(shard);
        let reply = self.link.ask(format!("LOG {shard} {index} {term}")).await;
        if matches!(reply, Some(Reply::Nil)) {
            let older = self.older_log(shard).await;
            return self.progress.take_older(round, shard, older);
        }
        match decode(reply) {
            Some(ArchiveAnswer::Log(page)) => self.progress.take_log(round, shard, Some(*page)),
            _ => Ok(false),
        }
    }

    /// The same for a shard that is not listed.
    async fn read_ended(&mut self, round: &mut Round, shard: ShardId) -> Result<bool, Error> {
        if let Ok(ArchiveAnswer::EndedLog { page, merge }) = self.search("ENDED", shard).await {
            return self.progress.take_ended(round, shard, *page, &merge);
        }
        match self.older_log(shard).await {
            Older::Found(page) => self.progress.take_unlisted(round, shard, page),
            Older::Gone | Older::Unanswered => Ok(false),
        }
    }

    async fn older_log(&self, shard: ShardId) -> Older {
        match self.search("LOG", shard).await {
            Ok(ArchiveAnswer::Log(page)) => {
                self.link.shared().older_pages += 1;
                Older::Found(*page)
            }
            Err(0) => Older::Gone,
            _ => Older::Unanswered,
        }
    }

    /// Asks one store after the other for a shard's next entries. Fails with the number of those that did not answer.
    async fn search(&self, step: &str, shard: ShardId) -> Result<ArchiveAnswer, u32> {
        let (index, term) = self.progress.position(shard);
        let (mut unconnected, mut failures) = (0, 0);
        for nth in 0.. {
            match self
                .link
                .ask(format!("{step} {shard} {index} {term} {nth}"))
                .await
            {
                Some(Reply::Simple(_)) => break,
                Some(Reply::Int(_)) => unconnected += 1,
                None if failures == FAILURES_MAX => break,
                None => failures += 1,
                reply => match decode(reply) {
                    Some(ArchiveAnswer::Log(page)) if page.entries.is_empty() => {}
                    Some(answer) => return Ok(answer),
                    None => {}
                },
            }
        }
        Err(unconnected + failures)
    }

    /// Reads a shard's base if the checkpoint needs it. After a failure it begins anew in the next cycle.
    async fn read_base(&mut self, shard: ShardId) {
        if !self.progress.lacks_base(shard) {
            return;
        }
        let Some(ArchiveAnswer::Opened { view, base }) = decode(self.link.ask(format!("OPEN {shard}")).await)
        else {
            return;
        };
        self.progress.begin_base(*base);
        for page in 0.. {
            match self.link.ask(format!("PAGE {shard} {view} {page}")).await {
                Some(Reply::Bulk(pairs)) => self.progress.take_rows(pairs.into()),
                Some(Reply::Simple(_)) => {
                    self.progress.end_base();
                    break;
                }
                _ => break,
            }
        }
        self.link.ask(format!("CLOSE {shard} {view}")).await;
    }
}

fn decode(reply: Option<Reply>) -> Option<ArchiveAnswer> {
    match reply? {
        Reply::Bulk(bytes) => {
            Some(decode_archive_answer(&bytes.into()).expect("a node's answer is well-formed"))
        }
        _ => None,
    }
}
