//! Parses RAW and TXN commands into requests. These are Quorate's own commands on the sorted keys that TiKV's
//! clients use: RAW reads and writes them directly, and TXN has the steps of Percolator transactions, which
//! the client coordinates.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::ordered::{
    Change, CheckStatus, Column, KeyRange, LockOptions, Mutation, OrderedRead, OrderedWrite, Prewrite, Scan,
};
use quorate_proto::{ControlQuery, ForwardBody, Query, SafePointCommand, TIMESTAMP_COUNT_BITS};
use quorate_request::end_of_prefix;

use crate::failure::Failure;
use crate::wire::Args;

/// The number of pairs that a scan returns without LIMIT.
const LIMIT: u32 = 100;

/// Parses a RAW or TXN command, which must have a subcommand.
pub(crate) fn body(args: &Args) -> Result<ForwardBody, Failure> {
    let mut words = Words {
        args,
        left: 2..args.len(),
    };
    let name = args.get(1).to_ascii_lowercase();
    let body = if args.is(0, "raw") {
        raw(&name, &mut words)?
    } else {
        txn(&name, &mut words)?
    };
    words.left.is_empty().then_some(body).ok_or(Failure::Syntax)
}

fn raw(name: &[u8], words: &mut Words<'_>) -> Result<ForwardBody, Failure> {
    Ok(match name {
        b"get" => OrderedRead::RawGet {
            keys: vec![words.next()?],
            column: words.column()?,
        }
        .into(),
        b"put" => OrderedWrite::RawWrite {
            changes: vec![(words.next()?, Some(words.next()?))],
            column: words.column()?,
        }
        .into(),
        b"del" => OrderedWrite::RawWrite {
            changes: vec![(words.next()?, None)],
            column: words.column()?,
        }
        .into(),
        b"scan" => {
            let (scan, column) = words.scan()?;
            let column = column.unwrap_or(Column::Default);
            OrderedRead::RawScan { scan, column }.into()
        }
        _ => return Err(Failure::Syntax),
    })
}

fn txn(name: &[u8], words: &mut Words<'_>) -> Result<ForwardBody, Failure> {
    Ok(match name {
        b"timestamp" => ForwardBody::Read(Query::TxnTimestamps { count: 1 }),
        b"safepoint" if words.left.is_empty() => ForwardBody::Read(Query::Control(ControlQuery::SafePoint)),
        b"safepoint" => SafePointCommand::Set { to: words.number()? }.into_body(),
        b"hold" => SafePointCommand::Hold {
            service: words.next()?,
            at: words.number()?,
            ttl_ms: words.number()?,
        }
        .into_body(),
        b"get" => OrderedRead::Get {
            at: words.number()?.into(),
            keys: vec![words.next()?],
        }
        .into(),
        b"scan" => match (words.number()?.into(), words.scan()?) {
            (at, (scan, None)) => OrderedRead::Scan { at, scan }.into(),
            (_, (_, Some(_))) => return Err(Failure::Syntax),
        },
        _ => txn_write(name, words)?.into(),
    })
}

fn txn_write(name: &[u8], words: &mut Words<'_>) -> Result<OrderedWrite, Failure> {
    let start_ts = words.number()?;
    Ok(match name {
        b"prewrite" => OrderedWrite::Prewrite(words.prewrite(start_ts)?),
        b"write" => OrderedWrite::CommitInOnePhase(words.prewrite(start_ts)?.into()),
        b"heartbeat" => OrderedWrite::Heartbeat {
            start_ts,
            ttl_ms: words.number()?,
            primary: words.next()?,
        },
        b"commit" => OrderedWrite::Commit {
            start_ts,
            commit_ts: words.number()?,
            keys: words.rest(),
        },
        b"rollback" => OrderedWrite::Rollback {
            start_ts,
            keys: words.rest(),
        },
        b"resolve" => OrderedWrite::ResolveKeys {
            start_ts,
            commit_ts: Some(words.number()?).filter(|ts| *ts > 0),
            keys: words.rest(),
        },
        b"unlock" => OrderedWrite::PessimisticRollback {
            start_ts,
            for_update_ts: words.number()?,
            keys: words.rest(),
        },
        b"status" => {
            let (ttl_ms, current_ts) = (words.number()?, words.number()?);
            OrderedWrite::CheckStatus(CheckStatus {
                start_ts,
                current_ts,
                reader_ts: 0,
                // While the lock that the client has met is within its TTL, the prewrite of the primary key may still
                // be in flight.
                rolls_back_missing: current_ts.saturating_sub(start_ts) >> TIMESTAMP_COUNT_BITS >= ttl_ms,
                primary: words.next()?,
                met_pessimistic_lock: words.take("pessimistic"),
            })
        }
        _ => return Err(Failure::Syntax),
    })
}

/// The arguments that are not read yet.
struct Words<'a> {
    args: &'a Args,
    left: Range<usize>,
}

impl Words<'_> {
    fn next(&mut self) -> Result<Bytes, Failure> {
        Ok(self.args.bytes(self.left.next().ok_or(Failure::Syntax)?))
    }

    fn rest(&mut self) -> Vec<Bytes> {
        self.left.by_ref().map(|at| self.args.bytes(at)).collect()
    }

    /// Consumes the next argument if it is this keyword.
    fn take(&mut self, word: &str) -> bool {
        let is_next = !self.left.is_empty() && self.args.is(self.left.start, word);
        self.left.start += usize::from(is_next);
        is_next
    }

    fn number(&mut self) -> Result<u64, Failure> {
        let word = self.next()?;
        let number = std::str::from_utf8(&word).ok().and_then(|text| text.parse().ok());
        number.ok_or(Failure::NotAnInteger)
    }

    fn column(&mut self) -> Result<Column, Failure> {
        if self.take("cf") {
            self.column_name()
        } else {
            Ok(Column::Default)
        }
    }

    fn column_name(&mut self) -> Result<Column, Failure> {
        Column::named(&self.next()?).ok_or(Failure::Fixed(
            "ERR the column family must be default, write or lock",
        ))
    }

    /// Parses the options of a scan, in any order. Each bound narrows the range, so a client can append a cursor to the
    /// command that returned it.
    fn scan(&mut self) -> Result<(Scan, Option<Column>), Failure> {
        let mut scan = Scan::new(KeyRange::default(), LIMIT);
        let (mut start, mut ends, mut column) = (Bytes::new(), Vec::new(), None);
        loop {
            if self.take("from") {
                start = start.max(self.next()?);
            } else if self.take("to") {
                ends.push(self.next()?);
            } else if self.take("prefix") {
                let prefix = self.next()?;
                ends.extend(end_of_prefix(&prefix).map(Bytes::from));
                start = start.max(prefix);
            } else if self.take("limit") {
                let limit = u32::try_from(self.number()?).ok().filter(|limit| *limit > 0);
                scan.limit = limit.ok_or(Failure::NotAnInteger)?;
            } else if self.take("rev") {
                scan.is_reverse = true;
            } else if self.take("cf") {
                column = Some(self.column_name()?);
            } else {
                break;
            }
        }
        scan.range = match ends.into_iter().min() {
            // No key sorts below the empty one, but to `KeyRange` an empty end means unbounded.
            Some(end) if end.is_empty() => KeyRange::new("\0", "\0"),
            end => KeyRange::new(start, end.unwrap_or_default()),
        };
        Ok((scan, column))
    }

    fn prewrite(&mut self, start_ts: u64) -> Result<Prewrite, Failure> {
        Ok(Prewrite {
            start_ts,
            ttl_ms: self.number()?,
            primary: self.next()?,
            for_update_ts: 0,
            // Without a `min_commit_ts` no reader pushes these locks, so a commit never needs a second timestamp.
            options: LockOptions::default(),
            mutations: self.mutations()?,
        })
    }

    fn mutations(&mut self) -> Result<Vec<Mutation>, Failure> {
        let mut mutations = Vec::new();
        loop {
            mutations.push(if self.take("put") {
                Mutation::new(self.next()?, Change::Put(self.next()?))
            } else if self.take("del") {
                Mutation::new(self.next()?, Change::Delete)
            } else if self.take("lock") {
                Mutation::new(self.next()?, Change::Lock)
            } else {
                return Ok(mutations);
            });
        }
    }
}
