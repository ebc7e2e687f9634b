//! A pipelined connection and the task that drives it. The task batches queued commands into few writes, and matches
//! replies to commands in order.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

use quorate_client_core::{AttemptEnd, Mode, Route};
use tokio::io::ReadBuf;
use tokio::sync::{mpsc, oneshot};

use super::opening::Socket;
use super::{Frame, mode_command};
use crate::Endpoint;
use crate::resp::{self, Reply};

/// No more commands are taken while this many bytes wait to be written.
const OUT_BYTES: usize = 256 * 1024;
/// The least number of bytes to read at once. Larger replies are read in larger pieces.
const READ_BYTES: usize = 64 * 1024;

#[derive(Debug)]
enum Message {
    Send {
        frame: Frame,
        reply: oneshot::Sender<AttemptEnd>,
    },
    Close,
}

/// A handle to a connection. The connection is closed when all handles are dropped and all commands are answered.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    commands: mpsc::UnboundedSender<Message>,
    begun: Instant,
    /// When bytes last arrived, in microseconds after `begun`.
    last_read_us: Arc<AtomicU64>,
}

impl Connection {
    pub(super) fn over(stream: Socket, route: &Route, common: &Endpoint) -> Self {
        let mut out = Vec::new();
        let mut waiting = VecDeque::new();
        if common.database == 0 {
            resp::encode(&mut out, mode_command(route.mode));
            let preference: [&[u8]; 3] = match route.mode {
                // Direct mode allows commands over several slots.
                Mode::Direct => [b"QUORATE", b"MODE", b"direct"],
                // The commands on a connection are independent calls, so none needs to wait for another.
                Mode::Proxy => [b"QUORATE", b"ORDER", b"slot"],
            };
            resp::encode(&mut out, &preference);
            waiting.extend([Awaited::Refusal, Awaited::Nothing]);
        }
        let (commands, received) = mpsc::unbounded_channel();
        let connection = Self {
            commands,
            begun: Instant::now(),
            last_read_us: Arc::default(),
        };
        let mut driver = Driver {
            stream,
            commands: Some(received),
            out,
            written: 0,
            input: Vec::new(),
            filled: 0,
            waiting,
            refusal: None,
            begun: connection.begun,
            last_read_us: connection.last_read_us.clone(),
        };
        tokio::spawn(async move {
            let why = poll_fn(|cx| driver.poll(cx)).await;
            driver.end(&why);
        });
        connection
    }

    pub(super) fn is_open(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Queues a command. An error means that it was not sent.
    pub(super) fn send(&self, frame: Frame, reply: oneshot::Sender<AttemptEnd>) -> Result<(), AttemptEnd> {
        let message = Message::Send { frame, reply };
        let sent = self.commands.send(message);
        sent.map_err(|_| AttemptEnd::NotSent("the connection broke".to_owned()))
    }

    pub(super) fn has_read_since(&self, moment: Instant) -> bool {
        let since_us = moment.saturating_duration_since(self.begun).as_micros() as u64;
        self.last_read_us.load(Ordering::Relaxed) >= since_us.max(1)
    }

    /// Closes the connection. Commands that wait for a reply fail.
    pub(super) fn close(&self) {
        let _ = self.commands.send(Message::Close); // it may be closed already
    }
}

/// Who needs the reply to a command.
enum Awaited {
    Caller(oneshot::Sender<AttemptEnd>),
    /// Only an error matters, as the reason of a later failure.
    Refusal,
    /// A preference, whose refusal does no harm.
    Nothing,
}

/// The state of the task.
///
/// Invariant: `waiting` has an entry for each command of which a byte may have been written and whose reply has not
/// come.
struct Driver {
    stream: Socket,
    /// `None` once all handles are dropped.
    commands: Option<mpsc::UnboundedReceiver<Message>>,
    out: Vec<u8>,
    written: usize,
    input: Vec<u8>,
    filled: usize,
    waiting: VecDeque<Awaited>,
    /// The first error among the discarded replies since the last reply that a caller received.
    refusal: Option<Reply>,
    begun: Instant,
    last_read_us: Arc<AtomicU64>,
}

impl Driver {
    /// Returns when the connection ends, with the reason.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            let turn = self.take(cx).and_then(|took| {
                let wrote = self.write(cx)?;
                let read = self.read(cx)?;
                Ok(took || wrote || read)
            });
            match turn {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Poll::Ready("the node closed it".to_owned());
                }
                Err(error) => return Poll::Ready(quorate_tls::explain(error).to_string()),
                Ok(_) if self.commands.is_none() && self.waiting.is_empty() => {
                    return Poll::Ready("it is not used any more".to_owned());
                }
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
            }
        }
    }

    /// Takes commands from the queue, as many as can be written now.
    fn take(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut any = false;
        while self.out.len() < OUT_BYTES
            && let Some(commands) = &mut self.commands
        {
            match commands.poll_recv(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.commands = None,
                Poll::Ready(Some(Message::Close)) => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "the node does not answer"));
                }
                // The caller has stopped waiting, and the command was not sent.
                Poll::Ready(Some(Message::Send { reply, .. })) if reply.is_closed() => {}
                Poll::Ready(Some(Message::Send { frame, reply })) => {
                    if self.out.is_empty() {
                        self.out = frame.bytes;
                    } else {
                        self.out.extend_from_slice(&frame.bytes);
                    }
                    self.waiting.extend((0..frame.queued).map(|_| Awaited::Refusal));
                    self.waiting.push_back(Awaited::Caller(reply));
                    any = true;
                }
            }
        }
        Ok(any)
    }

    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut any = false;
        while self.written < self.out.len() {
            match self.stream.as_mut().poll_write(cx, &self.out[self.written..])? {
                Poll::Pending => return Ok(any),
                Poll::Ready(0) => return Err(ErrorKind::WriteZero.into()),
                Poll::Ready(bytes) => self.written += bytes,
            }
            any = true;
        }
        // TLS may have buffered some bytes. If so, the task is woken when the socket is writable again.
        let _ = self.stream.as_mut().poll_flush(cx)?;
        if self.out.capacity() > 4 * OUT_BYTES {
            self.out = Vec::new();
        }
        self.out.clear();
        self.written = 0;
        Ok(any)
    }

    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut any = false;
        loop {
            // The buffer doubles, because a large reply is decoded again after each read.
            if self.input.len() - self.filled < READ_BYTES / 4 {
                self.input.resize(self.filled + READ_BYTES.max(self.filled), 0);
            }
            let mut free = ReadBuf::new(&mut self.input[self.filled..]);
            if self.stream.as_mut().poll_read(cx, &mut free)?.is_pending() {
                return Ok(any);
            }
            if free.filled().is_empty() {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.filled += free.filled().len();
            any = true;
            let last_read_us = self.begun.elapsed().as_micros() as u64;
            self.last_read_us.store(last_read_us, Ordering::Relaxed);
            self.deliver_replies()?;
        }
    }

    /// Decodes the replies in the buffer, and sends them to the callers.
    fn deliver_replies(&mut self) -> io::Result<()> {
        let wrong = |what: &str| io::Error::new(ErrorKind::InvalidData, what.to_owned());
        let mut at = 0;
        loop {
            let decoded = resp::decode(&self.input[at..self.filled]);
            let Some((reply, bytes)) = decoded.map_err(|_| wrong("the answer is not RESP"))? else {
                break;
            };
            at += bytes;
            match self.waiting.pop_front() {
                None => return Err(wrong("the node sent a reply without a command")),
                Some(Awaited::Refusal) if matches!(reply, Reply::Error(_)) => {
                    _ = self.refusal.get_or_insert(reply)
                }
                Some(Awaited::Refusal | Awaited::Nothing) => {}
                Some(Awaited::Caller(waiting)) => {
                    // EXEC only says that a command was refused, not why.
                    let is_aborted = matches!(&reply, Reply::Error(text) if text.starts_with("EXECABORT"));
                    let reply = self.refusal.take().filter(|_| is_aborted).unwrap_or(reply);
                    let _ = waiting.send(AttemptEnd::Reply(reply)); // the caller may have stopped waiting
                }
            }
        }
        self.input.copy_within(at..self.filled, 0);
        self.filled -= at;
        if self.filled == 0 && self.input.len() > 4 * READ_BYTES {
            self.input = Vec::new();
        }
        Ok(())
    }

    /// Tells all callers that the connection has ended.
    fn end(&mut self, why: &str) {
        // A node that rejects the connection gives the reason in its first reply, which no caller waits for.
        let why = match &self.refusal {
            Some(Reply::Error(said)) => &format!("{why}, after it said: {said}"),
            _ => why,
        };
        for awaited in self.waiting.drain(..) {
            if let Awaited::Caller(waiting) = awaited {
                let _ = waiting.send(AttemptEnd::Lost(why.to_owned()));
            }
        }
        if let Some(commands) = &mut self.commands {
            commands.close();
            while let Ok(message) = commands.try_recv() {
                if let Message::Send { reply, .. } = message {
                    let _ = reply.send(AttemptEnd::NotSent(why.to_owned()));
                }
            }
        }
    }
}
