//! Encoded responses, which may be far larger than the memory that a call may use (ADR 34).
//!
//! A gRPC message starts with its length, so nothing can be sent until all of it is known. A call whose response may be
//! large writes it to a [`Spool`], which keeps the beginning in memory and the rest in a temporary file. If the call
//! fails halfway, the client has seen nothing of it.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use quorate_proto::ordered::ANSWER_BYTES_MAX;
use tonic::Status;

use crate::budget::{Budget, attach};
use crate::codec::encode;
use crate::errors::Error;
use crate::temp_file::TempFile;

/// The longest response. Protocol buffers allow 2 GiB, which leaves room for the other responses of a batch.
const REPLY_BYTES_MAX: usize = 2_000_000_000;
/// How much of a response stays in memory, while the node has memory to spare.
const MEMORY_BYTES: usize = 4 << 20;
/// Above this share of the memory budget, spools go to their files at once.
const FILE_FROM_PERCENT: usize = 25;
/// Above this share, a spool without a file fails. The rest is for other messages, so that clients that read slowly
/// cannot cause their refusal.
const REFUSE_FROM_PERCENT: usize = 50;
/// A spool stores its bytes whenever it has collected this many, and its file is read in such pieces.
const CHUNK_BYTES: usize = 128 << 10;

/// An encoded message: the concatenation of its chunks.
#[derive(Default)]
pub struct Reply {
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// Whether the chunks in memory are charged to the memory budget.
    is_held: bool,
}

enum Chunk {
    Memory(Bytes),
    File(Arc<TempFile>, Range<usize>),
}

/// Not for encoded messages: prost takes `Bytes` and `Vec<u8>` for messages with one field. See `Reply::encoded`.
impl<M: Message> From<M> for Reply {
    fn from(message: M) -> Self {
        Self::encoded(encode(&message))
    }
}

impl Reply {
    /// A message that is encoded already.
    pub(crate) fn encoded(message: impl Into<Bytes>) -> Self {
        let message = message.into();
        Self {
            bytes: message.len(),
            chunks: VecDeque::from([Chunk::Memory(message)]),
            is_held: false,
        }
    }

    /// Its length.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A message that has this one as its only field.
    pub fn nested(mut self, field: u32) -> Self {
        let mut header = Vec::new();
        encode_key(field, WireType::LengthDelimited, &mut header);
        encode_varint(self.bytes as u64, &mut header);
        self.bytes += header.len();
        self.chunks.push_front(Chunk::Memory(header.into()));
        self
    }

    /// Adds the fields of another message.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.bytes += other.bytes;
        self.chunks.append(&mut other.chunks);
    }

    /// Charges the message to the memory budget until it has been sent.
    pub fn held(mut self, budget: &Arc<Budget>) -> Result<Self, Status> {
        if !std::mem::replace(&mut self.is_held, true) {
            for chunk in &mut self.chunks {
                if let Chunk::Memory(bytes) = chunk {
                    *bytes = budget.hold(std::mem::take(bytes))?;
                }
            }
        }
        Ok(self)
    }

    /// Takes out the next bytes of the message. `None` at its end.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, Status> {
        let piece = match self.chunks.pop_front() {
            None => return Ok(None),
            Some(Chunk::Memory(bytes)) => bytes,
            Some(Chunk::File(file, range)) => {
                let end = range.end.min(range.start + CHUNK_BYTES);
                let read = file.read(range.start..end).await;
                if end < range.end {
                    self.chunks.push_front(Chunk::File(file, end..range.end));
                }
                read.map_err(|error| Status::internal(format!("cannot read a temporary file: {error}")))?
            }
        };
        self.bytes -= piece.len();
        Ok(Some(piece))
    }

    /// Returns the end of the piece that was taken out last.
    pub fn put_back(&mut self, bytes: Bytes) {
        self.bytes += bytes.len();
        self.chunks.push_front(Chunk::Memory(bytes));
    }

    /// Reads the whole message into one buffer, which is charged to `budget`.
    pub async fn into_bytes(mut self, budget: &Arc<Budget>) -> Result<Bytes, Status> {
        if let (1, Some(Chunk::Memory(whole)), true) = (self.chunks.len(), self.chunks.front(), self.is_held)
        {
            return Ok(whole.clone());
        }
        let charge = budget.charge(self.bytes)?;
        let mut whole = Vec::with_capacity(self.bytes);
        while let Some(piece) = self.next_piece().await? {
            whole.extend_from_slice(&piece);
        }
        Ok(attach(charge, whole.into()))
    }
}

/// Builds the response to a read, field by field, in bounded memory. It never waits for the client.
pub struct Spool {
    budget: Arc<Budget>,
    stored: Reply,
    /// How much of `stored` is in memory.
    memory_bytes: usize,
    file: Option<Arc<TempFile>>,
    /// What follows `stored`.
    buffer: Vec<u8>,
}

impl Spool {
    /// An empty response, whose memory is charged to `budget`.
    pub fn new(budget: &Arc<Budget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            stored: Reply::default(),
            memory_bytes: 0,
            file: None,
            buffer: Vec::new(),
        }
    }

    /// Adds a message as the field with this number.
    pub async fn field(&mut self, number: u32, message: &impl Message) -> Result<(), Overflow> {
        encoding::message::encode(number, message, &mut self.buffer);
        self.store_if_full().await
    }

    /// Adds encoded fields.
    pub async fn write(&mut self, fields: &[u8]) -> Result<(), Overflow> {
        self.buffer.extend_from_slice(fields);
        self.store_if_full().await
    }

    /// The whole response.
    pub fn finish(mut self) -> Result<Reply, Overflow> {
        let last = self.take_buffer()?;
        self.stored.append(Reply::encoded(last));
        self.stored.is_held = true;
        Ok(self.stored)
    }

    async fn store_if_full(&mut self) -> Result<(), Overflow> {
        if self.buffer.len() < CHUNK_BYTES {
            return Ok(());
        }
        let chunk = self.take_buffer()?;
        let memory_bytes = self.memory_bytes + chunk.len();
        if memory_bytes > MEMORY_BYTES || !self.budget.is_below(FILE_FROM_PERCENT) {
            match self.write_to_file(chunk.clone()).await {
                Ok(()) => return Ok(()),
                Err(error) if memory_bytes > ANSWER_BYTES_MAX => {
                    return Err(Overflow::TooLarge(format!(
                        "cannot write a large response to a temporary file: {error}; ask for fewer rows"
                    )));
                }
                // A node with a full disk still serves responses of ordinary size.
                Err(_) if self.budget.is_below(REFUSE_FROM_PERCENT) => {}
                Err(_) => return Err(Overflow::Busy),
            }
        }
        self.memory_bytes = memory_bytes;
        self.stored.append(Reply::encoded(chunk));
        Ok(())
    }

    fn take_buffer(&mut self) -> Result<Bytes, Overflow> {
        if self.stored.bytes + self.buffer.len() > REPLY_BYTES_MAX {
            return Err(Overflow::TooLarge(format!(
                "a response may have at most {REPLY_BYTES_MAX} bytes: ask for fewer rows"
            )));
        }
        let chunk = std::mem::take(&mut self.buffer).into_boxed_slice();
        self.budget.hold(chunk.into()).map_err(|_| Overflow::Busy)
    }

    async fn write_to_file(&mut self, chunk: Bytes) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(TempFile::create(&self.budget).await?),
        };
        let written = file.append(chunk).await?;
        self.stored.bytes += written.len();
        match self.stored.chunks.back_mut() {
            Some(Chunk::File(_, range)) if range.end == written.start => range.end = written.end,
            _ => self
                .stored
                .chunks
                .push_back(Chunk::File(Arc::clone(file), written)),
        }
        Ok(())
    }
}

/// Why a [`Spool`] cannot take a response.
pub enum Overflow {
    /// The response is too large, for this reason.
    TooLarge(String),
    /// Other responses have taken the memory.
    Busy,
}

const BUSY: &str = "too many large responses are under way; try again";

impl From<Overflow> for Error {
    fn from(overflow: Overflow) -> Self {
        match overflow {
            Overflow::TooLarge(why) => Self::invalid(why),
            // A region error makes clients repeat the read after a pause.
            Overflow::Busy => Self::region(BUSY, |_| ()),
        }
    }
}

impl From<Overflow> for Status {
    fn from(overflow: Overflow) -> Self {
        match overflow {
            Overflow::TooLarge(why) => Self::resource_exhausted(why),
            Overflow::Busy => Self::unavailable(BUSY),
        }
    }
}
