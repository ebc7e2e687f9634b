//! TiKV's `BatchCommands`. As in its Go client, the calls that are ready together share a message.

use crate::channel::Channel;
use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_key, message};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

/// Requests or responses. Each is a message with one field, whose number names the method.
#[derive(Message)]
struct Batch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    calls: Vec<Bytes>,
    #[prost(uint64, repeated, tag = "2")]
    ids: Vec<u64>,
}

/// The stream to one store. Once it has failed, all calls do.
pub struct Batcher {
    queue: mpsc::UnboundedSender<(u64, Bytes)>,
    last_id: Cell<u64>,
    waiting: RefCell<HashMap<u64, oneshot::Sender<Bytes>>>,
}

impl Batcher {
    pub async fn open(mut channel: Channel) -> Result<Rc<Self>, Status> {
        let (queue, mut queued) = mpsc::unbounded_channel();
        let batches = futures_util::stream::poll_fn(move |context: &mut Context<'_>| {
            let mut taken = Vec::new();
            let count = ready!(queued.poll_recv_many(context, &mut taken, 128));
            let (ids, calls) = taken.into_iter().unzip();
            Poll::Ready((count > 0).then_some(Batch { calls, ids }))
        });
        let mut answers = channel
            .stream::<Batch>("/tikvpb.Tikv/BatchCommands", batches)
            .await?;
        let batcher = Rc::new(Self {
            queue,
            last_id: Cell::new(0),
            waiting: RefCell::default(),
        });
        let shared = Rc::clone(&batcher);
        tokio::task::spawn_local(async move {
            while let Ok(Some(Batch { calls, ids })) = answers.message().await {
                for (id, response) in ids.iter().zip(calls) {
                    if let Some(caller) = shared.waiting.borrow_mut().remove(id) {
                        let _ = caller.send(response);
                    }
                }
            }
            shared.waiting.take();
        });
        Ok(batcher)
    }

    pub async fn call<R: Message + Default>(&self, method: u32, request: impl Message) -> Result<R, Status> {
        let unknown = || Status::unknown("no response in the batch stream");
        let mut call = Vec::with_capacity(message::encoded_len(method, &request));
        message::encode(method, &request, &mut call);
        let (id, (caller, response)) = (self.last_id.get() + 1, oneshot::channel());
        self.last_id.set(id);
        self.queue.send((id, call.into())).map_err(|_| unknown())?;
        self.waiting.borrow_mut().insert(id, caller);
        let mut response = response.await.map_err(|_| unknown())?;
        decode_key(&mut response)
            .and_then(|_| R::decode_length_delimited(response))
            .map_err(|_| unknown())
    }
}
