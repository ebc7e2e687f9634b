//! The interface of commands that need several requests, such as MGET, SCAN and INFO.
//!
//! A handler starts such a command with its first requests. From then on the command is a state machine that knows nothing
//! of its connection: it takes outcomes, and returns further requests or its reply. Requests go in rounds. When all those of
//! a round have their outcomes, the command decides what follows.
//!
//! `fan_out` has the commands of a single round, and `outcomes` chooses the error reply if requests fail. The other
//! implementations stand beside their handlers.

pub(crate) mod fan_out;
pub(crate) mod outcomes;
#[cfg(test)]
pub(crate) mod testing;

use bytes::Bytes;
use quorate_proto::Answer;
use quorate_store::ClientOutcome;

use super::scripts::code_fetch::Fetched;
use crate::connection::reply::{Shape, write_array};
use crate::connection::{NodeView, Part};
use crate::failure::Text;
use crate::wire::Writer;

/// The state of a command between its first requests and its reply.
pub(crate) trait MultiStep: std::fmt::Debug + Send + Sync + 'static {
    /// Takes the outcome of the request with this index in its round. Outcomes arrive in any order. May add a request to the
    /// round, with the index under which its outcome is to arrive.
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)>;

    /// Decides what follows, once all requests so far have their outcomes.
    fn advance(&mut self, node: &NodeView, wall_ms: u64) -> Next;

    /// The number of values in the reply, if the store may defer the requests in flight because their answers are too long
    /// for now. Flow control reserves memory for that many.
    fn deferrable_values(&self) -> Option<usize> {
        None
    }

    /// The slots that a later round may read again. The client's further commands on them wait until this one has ended.
    fn slots_to_reread(&self) -> &[u16] {
        &[]
    }
}

/// What follows a round of requests.
#[derive(Debug)]
pub(crate) enum Next {
    /// Another round, which must not be empty.
    Round(Vec<Part>),
    /// A round of one request, which reuses the id of the command's first.
    Retry(Part),
    /// The command ends with this reply.
    Reply(FinalReply),
    /// A fetch of code ends without a reply, and the command that was postponed for it runs.
    Resume(Fetched),
}

/// The reply of a multi-step command, before it is encoded in the connection's protocol.
#[derive(Debug)]
pub(crate) enum FinalReply {
    /// What a single request with this answer would reply.
    Answer(Shape, Answer),
    Array(Vec<Answer>),
    /// An array of this length. Its elements are encoded already, in pieces that are the same in RESP2 and RESP3.
    EncodedArray(usize, Vec<Bytes>),
    Verbatim(String),
    Error(Text),
}

impl Next {
    pub(crate) fn error(text: impl Into<Text>) -> Self {
        Self::Reply(FinalReply::Error(text.into()))
    }
}

impl From<Answer> for FinalReply {
    fn from(answer: Answer) -> Self {
        Self::Answer(Shape::Plain, answer)
    }
}

impl FinalReply {
    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Answer(shape, answer) => shape.write(answer, writer),
            Self::Array(answers) => write_array(answers, writer),
            Self::EncodedArray(length, pieces) => {
                writer.array(*length);
                writer.encoded(pieces);
            }
            Self::Verbatim(text) => writer.verbatim(text),
            Self::Error(text) => writer.error(text),
        }
    }
}
