//! The replica's side of Redis's replication protocol (PSYNC), by which `import --follow` reads one master. The *spool* is a
//! queue of bytes in temporary files.
//!
//! It copies bytes from the socket to the spool without parsing them. After a broken connection or a failover it asks
//! for the next byte, so the spool holds one unbroken stream: perhaps a snapshot, and then commands.

use std::collections::VecDeque;
use std::io::{ErrorKind, Write as _};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use quorate_client::{Endpoint, resp};

use super::halt::Halt;
use super::source::Master;
use super::spool::Spool;
use crate::failure::Failure;
use crate::link::{Link, LinkError, field};
use crate::observer::Observer;
use crate::read::replication::Framing;
use crate::redis::Server;

/// How often the applied offset is acknowledged, and the time of arrivals is sampled.
const TICK: Duration = Duration::from_millis(100);
const RECONNECT_AFTER: Duration = Duration::from_millis(250);
/// Redis's default `repl-timeout`. An idle master sends a PING every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const LINE_BYTES_MAX: usize = 4096;
const OVERFLOW: &str = "it has dropped a client for which too much output was waiting, probably this one; raise its client-output-buffer-limit for replicas";

pub(super) struct Replica {
    pub(super) spool: Spool,
    status: Mutex<Status>,
}

#[derive(Default)]
pub(super) struct Status {
    /// The master, with the offset up to which its stream was received.
    pub(super) master: Master,
    pub(super) is_connected: bool,
    /// How the snapshot in the spool ends, and the offset at which it was taken.
    pub(super) snapshot: Option<(Framing, u64)>,
    /// Why the spool was closed, unless the follower closed it.
    pub(super) halt: Option<Halt>,
    needs_snapshot: bool,
    /// How many clients the master had dropped for their output buffers when this replica last attached.
    overflows: Option<u64>,
    applied: u64,
    /// Offsets that are not applied yet, each with the time at which the bytes before it began to arrive.
    arrivals: VecDeque<(u64, Instant)>,
}

impl Status {
    pub(super) fn set_applied(&mut self, offset: u64) {
        self.applied = offset;
        let done = self.arrivals.partition_point(|(end, _)| *end <= offset);
        self.arrivals.drain(..done);
    }

    /// How long the oldest change that is not applied has waited here. `None` while there is no connection.
    pub(super) fn lag(&self) -> Option<Duration> {
        let oldest = self.arrivals.front();
        self.is_connected
            .then(|| oldest.map_or(Duration::ZERO, |(_, at)| at.elapsed()))
    }

    fn received(&mut self, bytes: usize) {
        self.master.offset += bytes as u64;
        match self.arrivals.back_mut() {
            Some((end, at)) if at.elapsed() < TICK => *end = self.master.offset,
            _ => self.arrivals.push_back((self.master.offset, Instant::now())),
        }
    }
}

impl Replica {
    /// A replica that continues at the master's offset, or asks for a snapshot.
    pub(super) fn new(master: Master, needs_snapshot: bool) -> Self {
        Self {
            spool: Spool::default(),
            status: Mutex::new(Status {
                master,
                needs_snapshot,
                ..Status::default()
            }),
        }
    }

    pub(super) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// Receives the stream until the spool is closed, or the stream cannot be continued.
    pub(super) fn run(&self, url: &Endpoint, observer: &dyn Observer) {
        let mut last_warning = String::new();
        while !self.spool.is_closed() {
            let ended = self.receive(url, observer);
            self.status().is_connected = false;
            match ended {
                Ok(halt) => self.status().halt = halt,
                Err(LinkError::Permanent(failure)) => self.status().halt = Some(failure.into()),
                Err(LinkError::Transient(why)) => {
                    if why != last_warning && !self.spool.is_closed() {
                        observer.note(&format!("warning: {why}; trying again"));
                    }
                    last_warning = why;
                    std::thread::sleep(RECONNECT_AFTER);
                    continue;
                }
            }
            self.spool.close();
        }
    }

    /// Serves one connection.
    fn receive(&self, url: &Endpoint, observer: &dyn Observer) -> Result<Option<Halt>, LinkError> {
        let master = self.status().master.clone();
        let needs_snapshot = self.status().needs_snapshot;
        let server = master
            .locate(url)
            .map_err(|failure| LinkError::Transient(failure.message))?;
        let found = Master::of(&server);
        let Server { mut link, info, .. } = server;
        let addr = link.addr.clone();
        let overflows_before = std::mem::replace(&mut self.status().overflows, overflows(&info));
        link.set_timeout(SILENCE_MAX)?;
        // With `eof` the master need not write the snapshot to its disk. With `psync2` it tells its new id after a failover.
        if let resp::Reply::Error(why) = link.ask(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])? {
            return Err(refusal(&addr, &why));
        }
        // For a replica that names no version, Valkey uses an old format, and aborts the snapshot at a field's deadline.
        let version = field(&info, "valkey_version");
        if !version.is_empty() {
            link.ask(&[b"REPLCONF", b"version", version.as_bytes()])?;
        }
        if needs_snapshot {
            send(&mut link, ["PSYNC", "?", "-1"])?;
        } else {
            send(&mut link, ["PSYNC", &master.id, &(master.offset + 1).to_string()])?;
        }
        let answer = self.line(&mut link)?;
        match Vec::from_iter(answer.split(' '))[..] {
            ["+CONTINUE", id] if !needs_snapshot => {
                observer.note(&format!(
                    "continuing the stream of {addr} at offset {}",
                    master.offset
                ));
                self.connected(found, id, master.offset);
            }
            ["+FULLRESYNC", ..] if !needs_snapshot => {
                let why = match overflows_before.zip(overflows(&info)) {
                    Some((before, now)) if now > before => OVERFLOW,
                    _ => "its repl-backlog-size is too small, or it has failed over",
                };
                return Ok(Some(Halt::CopyAnew(format!(
                    "{addr} cannot continue at offset {}: {why}",
                    master.offset
                ))));
            }
            ["+FULLRESYNC", id, offset] => {
                // Redis's offsets are signed. A larger one could overflow as the stream goes on.
                let offset = offset
                    .parse::<i64>()
                    .ok()
                    .and_then(|offset| u64::try_from(offset).ok());
                let offset = offset.ok_or_else(|| link.unreadable())?;
                self.connected(found, id, offset);
                match self.snapshot(&mut link, offset) {
                    Err(LinkError::Transient(why)) => {
                        let now = Server::open_member(url, &addr).map(|server| overflows(&server.info));
                        let hint = match now.map(|now| overflows(&info).zip(now)) {
                            Ok(Some((before, now))) if now > before => format!("; {OVERFLOW}"),
                            // The master is alive, and too old to say why it drops clients.
                            Ok(None) => {
                                "; see its log, and its client-output-buffer-limit for replicas".to_owned()
                            }
                            _ => String::new(),
                        };
                        return Ok(Some(Halt::CopyAnew(format!(
                            "the snapshot was cut off: {why}{hint}"
                        ))));
                    }
                    other => other?,
                }
            }
            _ => return Err(refusal(&addr, answer.trim_start_matches('-'))),
        }
        self.commands(&mut link).map(|()| None)
    }

    fn connected(&self, found: Master, id: &str, offset: u64) {
        let mut status = self.status();
        (status.master.addr, status.master.id, status.master.offset) = (found.addr, id.to_owned(), offset);
        (status.master.process, status.master.has_reference_json) = (found.process, found.has_reference_json);
        (status.is_connected, status.needs_snapshot) = (true, false);
    }

    /// Reads the next line that is not empty. A master sends empty ones while it prepares a snapshot.
    fn line(&self, link: &mut Link) -> Result<String, LinkError> {
        loop {
            let line = link.reader.from.line(LINE_BYTES_MAX);
            let line = line
                .filter(|line| line.ends_with(b"\n"))
                .ok_or_else(|| link.unreadable())?;
            if line != b"\n" {
                return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
            }
            if self.spool.is_closed() {
                return Err(LinkError::Transient("the follower has stopped".to_owned()));
            }
            self.status().is_connected = true;
        }
    }

    fn snapshot(&self, link: &mut Link, offset: u64) -> Result<(), LinkError> {
        let framing = Framing::parse(&self.line(link)?).ok_or_else(|| link.unreadable())?;
        self.status().snapshot = Some((framing.clone(), offset));
        let (mut left, mark) = match framing {
            Framing::Length(bytes) => (bytes, None),
            Framing::Mark(mark) => (u64::MAX, Some(mark)),
        };
        let mut tail = Vec::new();
        while left > 0 && !self.spool.is_closed() {
            if self.spool.is_full() {
                std::thread::sleep(TICK);
                continue;
            }
            let bytes = link
                .reader
                .from
                .available(left)
                .ok_or_else(|| link.unreadable())?;
            self.append(&bytes)?;
            left -= bytes.len() as u64;
            // The master sends nothing after the mark until it gets an acknowledgement, so the mark ends a read.
            if let Some(mark) = &mark {
                tail.extend(bytes);
                tail.drain(..tail.len().saturating_sub(mark.len()));
                if tail == *mark {
                    break;
                }
            }
        }
        Ok(())
    }

    fn commands(&self, link: &mut Link) -> Result<(), LinkError> {
        link.set_timeout(TICK)?;
        let (mut heard_at, mut next_ack) = (Instant::now(), Instant::now());
        while !self.spool.is_closed() {
            if Instant::now() >= next_ack {
                // The source's WAIT counts this offset, so it covers only what the cluster has committed.
                let applied = self.status().applied.to_string();
                send(link, ["REPLCONF", "ACK", &applied])?;
                next_ack = Instant::now() + TICK;
            }
            if self.spool.is_full() {
                std::thread::sleep(TICK);
            } else if let Some(bytes) = link.reader.from.available(u64::MAX) {
                self.status().received(bytes.len());
                self.append(&bytes)?;
                heard_at = Instant::now();
            } else {
                let is_idle = |error: &mut std::io::Error| {
                    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
                        && heard_at.elapsed() < SILENCE_MAX
                };
                link.reader
                    .from
                    .stopped
                    .take_if(is_idle)
                    .ok_or_else(|| link.unreadable())?;
            }
        }
        Ok(())
    }

    fn append(&self, bytes: &[u8]) -> Result<(), Failure> {
        let failed = |error| {
            Failure::new(format!(
                "cannot buffer the source's changes in a temporary file: {error}; see TMPDIR"
            ))
        };
        self.spool.append(bytes).map_err(failed)
    }
}

/// How many clients a server has dropped for their output buffers. Redis 7.2 and older do not tell.
fn overflows(info: &[(String, String)]) -> Option<u64> {
    field(info, "client_output_buffer_limit_disconnections")
        .parse()
        .ok()
}

/// Sends a command that gets no reply in RESP.
fn send(link: &mut Link, words: [&str; 3]) -> Result<(), LinkError> {
    let mut bytes = Vec::new();
    resp::encode(&mut bytes, &words.map(str::as_bytes));
    let socket = link.reader.from.get_mut();
    let sent = socket.write_all(&bytes).and_then(|()| socket.flush());
    sent.map_err(|error| LinkError::Transient(format!("the connection to {} broke: {error}", link.addr)))
}

fn refusal(addr: &str, why: &str) -> LinkError {
    if ["NOMASTERLINK", "MASTERDOWN", "LOADING", "BUSY"]
        .iter()
        .any(|code| why.starts_with(code))
    {
        return LinkError::Transient(format!("{addr} takes no replica now: {why}"));
    }
    LinkError::permanent(format!(
        "{addr} refuses replicas: {why}; the user needs +psync +replconf. If the service has no replication, stop the \
         writers and import without --follow"
    ))
}
