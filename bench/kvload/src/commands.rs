//! The client of `--op commands`, which sends arbitrary RESP commands and transactions from templates.
//!
//! Each client stays with one endpoint and follows no redirection.

use crate::resp::{Conn, Reply, timed_out};
use crate::stats::Stats;
use crate::work::{Ctx, Gen, OpTimer, key_bytes};
use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use tokio::io::AsyncWriteExt;

/// Above every random number, so that `%n` names a new element of a collection that was filled from 0..KEYS.
const FIRST_SERIAL: u64 = 100_000_000_000;
const DIGITS: usize = 12;

/// An encoded operation. Its numbers have a fixed width, so they are overwritten in place.
struct Template {
    bytes: Vec<u8>,
    commands: usize,
    random_at: Vec<usize>,
    serial_at: Vec<usize>,
}

impl Template {
    fn new(operation: &str) -> Self {
        let mut bytes = Vec::new();
        for command in operation.split(';') {
            let _ = write!(bytes, "*{}\r\n", command.split_whitespace().count());
            for word in command.split_whitespace() {
                let widen = |word: &str, mark| word.replace(mark, &format!("{mark:DIGITS$}"));
                let word = widen(&widen(word, "%r"), "%n");
                let _ = write!(bytes, "${}\r\n{word}\r\n", word.len());
            }
        }
        let find = |mark: &[u8]| Vec::from_iter((0..bytes.len()).filter(|&at| bytes[at..].starts_with(mark)));
        Template {
            commands: operation.split(';').count(),
            random_at: find(b"%r"),
            serial_at: find(b"%n"),
            bytes,
        }
    }

    fn fill(&mut self, serial: u64, mut random: impl FnMut() -> u64) {
        let randoms = self.random_at.iter().map(|&at| (at, random()));
        for (at, number) in randoms.chain(self.serial_at.iter().map(|&at| (at, serial))) {
            let key = key_bytes(number);
            self.bytes[at..at + DIGITS].copy_from_slice(&key[key.len() - DIGITS..]);
        }
    }
}

/// Adds the nulls and empty arrays in a reply to `misses`, and keeps its last error.
fn inspect(reply: &Reply, misses: &mut u64, error: &mut Option<String>) {
    match reply {
        Reply::Error(text) => *error = Some(String::from_utf8_lossy(text).into_owned()),
        Reply::Nil => *misses += 1,
        Reply::Array(items) => {
            *misses += u64::from(items.is_empty());
            items.iter().for_each(|item| inspect(item, misses, error));
        }
        Reply::Simple(_) | Reply::Int(_) | Reply::Bulk(_) => {}
    }
}

/// Sends an operation, and returns the number of misses in its replies.
async fn send(conn: &mut Conn, operation: &Template) -> io::Result<u64> {
    let (mut misses, mut error) = (0, None);
    conn.stream.write_all(&operation.bytes).await?;
    conn.replies(operation.commands, |reply| {
        inspect(&reply, &mut misses, &mut error)
    })
    .await?;
    error.map_or(Ok(misses), |text| Err(io::Error::other(text)))
}

pub async fn client(ctx: Arc<Ctx>, id: usize, stats: Rc<RefCell<Stats>>) {
    // Errors count outside the window too: a failed operation may leave the data in another state than is to be measured.
    while let Err(error) = run(&ctx, id, &stats).await {
        stats.borrow_mut().error(&error.to_string(), 1);
        tokio::time::sleep(ctx.backoff()).await;
        if Instant::now() >= ctx.t1 {
            return;
        }
    }
}

/// Runs on one connection until the window closes or an operation fails.
async fn run(ctx: &Ctx, id: usize, stats: &RefCell<Stats>) -> io::Result<()> {
    let args = &ctx.args;
    let mut operations: Vec<_> = args.command.iter().map(|text| Template::new(text)).collect();
    let (mut generator, mut timer) = (Gen::new(args, id), OpTimer::new(ctx.op_timeout()));
    let connect = async {
        let mut conn = Conn::open(&args.endpoints[id % args.endpoints.len()]).await?;
        send(&mut conn, &Template::new(&format!("SELECT {}", args.database))).await?;
        io::Result::Ok(conn)
    };
    let mut conn = timer.run(Instant::now(), connect).await.ok_or_else(timed_out)??;
    // The last pass is completed, so that a pair of operations that add and remove leaves nothing behind.
    while Instant::now() < ctx.t1 {
        let serial = FIRST_SERIAL + ctx.load_next.fetch_add(1, Relaxed);
        for operation in &mut operations {
            operation.fill(serial, || generator.any_key());
            let start = Instant::now();
            let misses = timer
                .run(start, send(&mut conn, operation))
                .await
                .ok_or_else(timed_out)??;
            let now = Instant::now();
            if ctx.in_window(now) {
                let mut stats = stats.borrow_mut();
                stats.ok((now - start).as_nanos() as u64, 1);
                stats.misses += misses;
                if let Some(gaps) = &ctx.gaps {
                    gaps.success(now);
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_filled_in_again_and_again() {
        let mut template = Template::new("MULTI; SET k:%r %r.%n");
        template.fill(999, || 999);
        let mut randoms = 1..;
        template.fill(7, || randoms.next().unwrap());
        let set = "*3\r\n$3\r\nSET\r\n$14\r\nk:000000000001\r\n$25\r\n000000000002.000000000007\r\n";
        assert_eq!(template.bytes, format!("*1\r\n$5\r\nMULTI\r\n{set}").as_bytes());
        assert_eq!(template.commands, 2);
    }

    #[test]
    fn an_error_inside_a_transaction_is_found() {
        let (mut misses, mut error) = (0, None);
        let replies = vec![Reply::Nil, Reply::Error(b"ERR no"), Reply::Array(Vec::new())];
        inspect(&Reply::Array(replies), &mut misses, &mut error);
        assert_eq!((misses, error.as_deref()), (2, Some("ERR no")));
    }
}
