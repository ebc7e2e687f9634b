//! TiKV's `BatchCommands`: many calls in one stream. They run concurrently, and are answered in the order in which they
//! finish.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::budget::Charge;
use crate::errors::final_refusal;
use crate::fields::decode;
use crate::inbox::Inbox;
use crate::methods;
use crate::outbox::Outbox;
use crate::reply::Reply;
use crate::session::Session;
use crate::status::malformed;

/// The most concurrent calls of one stream.
const RUNNING_MAX: usize = 256;
/// A batch takes no more responses once it has this many bytes.
const BATCH_BYTES: usize = 256 << 10;

/// `BatchCommandsRequest`. Each call is a message with one field, whose number names the method.
#[derive(prost::Message)]
pub(crate) struct Requests {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    calls: Vec<Bytes>,
    #[prost(uint64, repeated, tag = "2")]
    ids: Vec<u64>,
}

/// A call's id, and its request.
type Call = (u64, Bytes);

struct Ended {
    id: u64,
    /// The method's number and its response. A call in a batch has no gRPC status; clients treat a missing response as
    /// an unknown outcome.
    response: Option<(u32, Reply)>,
}

pub(crate) async fn serve(
    session: &Arc<Session>,
    mut inbox: Inbox,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    outbox.open()?;
    // Dropping the set cancels its calls.
    let (mut waiting, mut running, mut is_open) = (VecDeque::new(), JoinSet::new(), true);
    let mut _charge = None;
    loop {
        for (id, call) in waiting.drain(..waiting.len().min(RUNNING_MAX - running.len())) {
            running.spawn(run(Arc::clone(session), id, call));
        }
        if waiting.is_empty() {
            (waiting, _charge) = Default::default();
        }
        if !is_open && running.is_empty() {
            return Ok(());
        }
        tokio::select! {
            status = outbox.cancelled() => return Err(status),
            message = inbox.next(), if is_open && waiting.is_empty() => match message? {
                Some(message) => (waiting, _charge) = calls(session, message)?,
                None => is_open = false,
            },
            Some(first) = running.join_next() => {
                let (mut batch, mut next) = (Reply::default(), Some(first));
                while let Some(joined) = next {
                    let ended = joined.map_err(|error| Status::internal(error.to_string()))??;
                    batch.append(ended.encode());
                    next = if batch.bytes() < BATCH_BYTES { running.try_join_next() } else { None };
                }
                outbox.reply(batch).await?;
            }
        }
    }
}

/// The calls of a request, and the charge for their list, which may be many times as large as the request.
fn calls(session: &Session, message: Bytes) -> Result<(VecDeque<Call>, Option<Charge>), Status> {
    let Requests { calls, ids } = decode(session, message)?;
    if calls.len() != ids.len() {
        return Err(Status::invalid_argument("a batch needs one id for each request"));
    }
    let charge = session.budget.charge(calls.len() * size_of::<Call>())?;
    Ok((ids.into_iter().zip(calls).collect(), charge))
}

/// Runs one call. Returning an error ends the whole stream, which is the only way to tell the client the cause.
async fn run(session: Arc<Session>, id: u64, mut call: Bytes) -> Result<Ended, Status> {
    let ((number, kind), mut request) = (encoding::decode_key(&mut call).map_err(malformed)?, Bytes::new());
    encoding::bytes::merge(kind, &mut request, &mut call, DecodeContext::default()).map_err(malformed)?;
    let response = match methods::in_batch(&session, number) {
        None => None,
        Some(method) => match method.run(&session, request).await {
            Ok(response) => Some((number, response)),
            Err(status) if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                return Err(status);
            }
            Err(status) if status.code() == Code::InvalidArgument => {
                Some((number, Reply::encoded(final_refusal(status.message()))))
            }
            Err(_) => None,
        },
    };
    Ok(Ended { id, response })
}

impl Ended {
    /// The call's part of a `BatchCommandsResponse`.
    fn encode(self) -> Reply {
        let response = self.response.map(|(number, response)| response.nested(number));
        let (mut fields, mut id) = (response.unwrap_or_default().nested(1), Vec::new());
        encoding::uint64::encode(2, &self.id, &mut id);
        fields.append(Reply::encoded(id));
        fields
    }
}
