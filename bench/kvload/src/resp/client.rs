//! The client for GET and SET. It gathers a pipeline for each node, and follows MOVED and ASK.

use super::codec::{Encoder, Reply};
use super::connection::{Conn, timed_out};
use super::slots::{Cluster, full_address};
use crate::Op;
use crate::stats::Stats;
use crate::work::{Ctx, Gen, Kind, OpTimer, Schedule, key_bytes};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

const MAX_REDIRECTS: usize = 8;
const REFRESH_EVERY: Duration = Duration::from_millis(250);

enum Outcome {
    Ok,
    Miss,
    Err(String),
    Moved { slot: usize, addr: String },
    Ask { addr: String },
}

fn outcome(reply: Reply) -> Outcome {
    let text = match reply {
        Reply::Simple(_) | Reply::Int(_) | Reply::Bulk(_) | Reply::Array(_) => return Outcome::Ok,
        Reply::Nil => return Outcome::Miss,
        Reply::Error(text) => String::from_utf8_lossy(text).into_owned(),
    };
    let mut words = text.split(' ');
    match (words.next(), words.next(), words.next()) {
        (Some("MOVED"), Some(slot), Some(addr)) => match slot.parse() {
            Ok(slot) => Outcome::Moved {
                slot,
                addr: addr.to_string(),
            },
            Err(_) => Outcome::Err(text),
        },
        (Some("ASK"), Some(_), Some(addr)) => Outcome::Ask {
            addr: addr.to_string(),
        },
        _ => Outcome::Err(text),
    }
}

/// What a client keeps per node: its connection and the batch being gathered.
#[derive(Default)]
struct Node {
    conn: Option<Conn>,
    batch: Vec<u8>,
    ops: Vec<(Kind, u64)>,
}

struct RespClient {
    ctx: Arc<Ctx>,
    cluster: Rc<RefCell<Cluster>>,
    stats: Rc<RefCell<Stats>>,
    generator: Gen,
    encoder: Encoder,
    timer: OpTimer,
    schedule: Option<Schedule>,
    nodes: Vec<Node>,
    /// Where keys of unknown slots go.
    home: usize,
    outcomes: Vec<Outcome>,
}

pub async fn client(ctx: Arc<Ctx>, id: usize, cluster: Rc<RefCell<Cluster>>, stats: Rc<RefCell<Stats>>) {
    let mut c = RespClient {
        generator: Gen::new(&ctx.args, id),
        encoder: Encoder::new(ctx.args.value_size),
        timer: OpTimer::new(ctx.op_timeout()),
        schedule: (ctx.args.rate).map(|rate| Schedule::new(rate, id, ctx.args.clients, Instant::now())),
        home: id % ctx.args.endpoints.len(),
        nodes: Vec::new(),
        outcomes: Vec::new(),
        ctx,
        cluster,
        stats,
    };
    c.run().await;
}

impl RespClient {
    async fn run(&mut self) {
        let pipeline = self.ctx.args.pipeline;
        while Instant::now() < self.ctx.t1 {
            let full = loop {
                let Some((kind, key)) = self.generator.next(&self.ctx) else {
                    // A load's last, partial batches.
                    break self.nodes.iter().position(|n| !n.ops.is_empty());
                };
                let i = self.route(key);
                let node = &mut self.nodes[i];
                self.encoder.put(&mut node.batch, kind, key, &mut self.generator);
                node.ops.push((kind, key));
                if node.ops.len() >= pipeline {
                    break Some(i);
                }
            };
            match full {
                Some(i) => self.execute(i).await,
                None => return,
            }
        }
    }

    fn route(&mut self, key: u64) -> usize {
        let i = self.cluster.borrow().lookup(&key_bytes(key)).unwrap_or(self.home);
        self.ensure(i);
        i
    }

    fn ensure(&mut self, i: usize) {
        if self.nodes.len() <= i {
            self.nodes.resize_with(i + 1, Node::default);
        }
    }

    /// Sends node i's batch, takes its replies, follows redirections.
    async fn execute(&mut self, i: usize) {
        let start = match &mut self.schedule {
            Some(schedule) => schedule.wait().await,
            None => Instant::now(),
        };
        let mut batch = std::mem::take(&mut self.nodes[i].batch);
        let mut ops = std::mem::take(&mut self.nodes[i].ops);
        let mut outcomes = std::mem::take(&mut self.outcomes);
        outcomes.clear();
        let sent = self.roundtrip(start, i, &batch, ops.len(), &mut outcomes).await;
        let now = Instant::now();

        let answered = outcomes.len();
        let (mut good, mut misses, mut failed) = (0u64, 0u64, false);
        let mut redirected: Vec<((Kind, u64), Outcome)> = Vec::new();
        for (n, out) in outcomes.drain(..).enumerate() {
            match out {
                Outcome::Ok => good += 1,
                Outcome::Miss => {
                    good += 1;
                    misses += 1;
                }
                Outcome::Err(text) => {
                    failed = true;
                    self.failed(now, &text, ops[n]);
                }
                moved => redirected.push((ops[n], moved)),
            }
        }
        self.succeeded(start, now, good, misses);
        if let Err(e) = sent {
            failed = true;
            for &op in &ops[answered..] {
                self.failed(now, &e.to_string(), op);
            }
            self.lost(i);
        }
        for (op, out) in redirected {
            failed |= !self.follow(start, i, op, out).await;
        }

        batch.clear();
        ops.clear();
        self.nodes[i].batch = batch;
        self.nodes[i].ops = ops;
        self.outcomes = outcomes;
        if failed {
            tokio::time::sleep(self.ctx.backoff()).await;
        }
    }

    /// Connects where there is no connection, writes `bytes` and reads `n` replies.
    async fn roundtrip(
        &mut self,
        start: Instant,
        i: usize,
        bytes: &[u8],
        n: usize,
        outcomes: &mut Vec<Outcome>,
    ) -> io::Result<()> {
        if self.nodes[i].conn.is_none() {
            let addr = self.cluster.borrow().nodes[i].clone();
            let opened = self.timer.run(start, Conn::open(&addr)).await;
            self.nodes[i].conn = Some(opened.unwrap_or_else(|| Err(timed_out()))?);
        }
        let conn = self.nodes[i].conn.as_mut().expect("just connected");
        let exchange = async {
            conn.stream.write_all(bytes).await?;
            conn.replies(n, |reply| outcomes.push(outcome(reply))).await
        };
        self.timer
            .run(start, exchange)
            .await
            .unwrap_or_else(|| Err(timed_out()))
    }

    /// Does one redirected operation where it was pointed to; false when that failed.
    async fn follow(&mut self, start: Instant, from: usize, op: (Kind, u64), first: Outcome) -> bool {
        let (mut out, mut at) = (first, from);
        for _ in 0..MAX_REDIRECTS {
            let mut bytes = Vec::with_capacity(64 + self.ctx.args.value_size);
            let mut replies = 1;
            match &out {
                Outcome::Moved { slot, addr } => {
                    let node = {
                        let mut cluster = self.cluster.borrow_mut();
                        let addr = full_address(addr, &cluster.nodes[at]);
                        let node = cluster.node(&addr);
                        cluster.set(*slot, node);
                        node
                    };
                    self.ensure(node);
                    self.refresh(start, node).await;
                    at = node;
                }
                Outcome::Ask { addr } => {
                    at = {
                        let mut cluster = self.cluster.borrow_mut();
                        let addr = full_address(addr, &cluster.nodes[at]);
                        cluster.node(&addr)
                    };
                    self.ensure(at);
                    bytes.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
                    replies = 2;
                }
                _ => unreachable!("only redirections are followed"),
            }
            self.stats.borrow_mut().redirects += u64::from(self.ctx.in_window(Instant::now()));
            self.encoder.put(&mut bytes, op.0, op.1, &mut self.generator);
            let mut outcomes = Vec::with_capacity(replies);
            let sent = self.roundtrip(start, at, &bytes, replies, &mut outcomes).await;
            let now = Instant::now();
            if let Err(e) = sent {
                self.failed(now, &e.to_string(), op);
                self.lost(at);
                return false;
            }
            match outcomes.pop().expect("as many outcomes as replies") {
                Outcome::Ok => {
                    self.succeeded(start, now, 1, 0);
                    return true;
                }
                Outcome::Miss => {
                    self.succeeded(start, now, 1, 1);
                    return true;
                }
                Outcome::Err(text) => {
                    self.failed(now, &text, op);
                    return false;
                }
                again => out = again,
            }
        }
        self.failed(Instant::now(), "too many redirections", op);
        false
    }

    /// After a MOVED the whole map may be stale: asks `node` for it, at most every 250 ms.
    async fn refresh(&mut self, start: Instant, node: usize) {
        let now = Instant::now();
        {
            let mut cluster = self.cluster.borrow_mut();
            let recent = cluster.refreshed_at.is_some_and(|at| now - at < REFRESH_EVERY);
            if !cluster.refresh || recent {
                return;
            }
            cluster.refreshed_at = Some(now);
        }
        let addr = self.cluster.borrow().nodes[node].clone();
        let cluster = self.cluster.clone();
        let asked = async {
            let mut conn = Conn::open(&addr).await?;
            conn.stream
                .write_all(b"*2\r\n$7\r\nCLUSTER\r\n$5\r\nSLOTS\r\n")
                .await?;
            conn.replies(1, |reply| {
                let mut cluster = cluster.borrow_mut();
                if !cluster.fill(&reply, &addr) {
                    cluster.refresh = false;
                }
            })
            .await
        };
        // Best effort: the redirection itself is already in the map.
        let _ = self.timer.run(start, asked).await;
    }

    fn succeeded(&mut self, start: Instant, now: Instant, n: u64, misses: u64) {
        if n == 0 || !self.ctx.in_window(now) {
            return;
        }
        let mut stats = self.stats.borrow_mut();
        stats.ok((now - start).as_nanos() as u64, n);
        stats.misses += misses;
        if let Some(gaps) = &self.ctx.gaps {
            gaps.success(now);
        }
    }

    fn failed(&mut self, now: Instant, text: &str, op: (Kind, u64)) {
        if self.ctx.in_window(now) {
            self.stats.borrow_mut().error(text, 1);
        }
        if self.ctx.args.op == Op::Load {
            self.generator.redo.push(op);
        }
    }

    /// The connection to node i failed: its slots become unknown and another seed is asked.
    fn lost(&mut self, i: usize) {
        self.nodes[i].conn = None;
        self.cluster.borrow_mut().forget_node(i);
        if self.home == i {
            self.home = (self.home + 1) % self.ctx.args.endpoints.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirections_are_recognised() {
        assert!(matches!(
            outcome(Reply::Error(b"MOVED 3999 127.0.0.1:6381")),
            Outcome::Moved { slot: 3999, addr } if addr == "127.0.0.1:6381"
        ));
        assert!(matches!(
            outcome(Reply::Error(b"ASK 3999 127.0.0.1:6381")),
            Outcome::Ask { .. }
        ));
        assert!(matches!(outcome(Reply::Error(b"ERR no")), Outcome::Err(_)));
        assert_eq!(full_address(":7000", "10.0.0.1:6379"), "10.0.0.1:7000");
    }
}
