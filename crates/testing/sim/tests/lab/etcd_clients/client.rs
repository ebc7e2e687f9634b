//! A test client of etcd's API on the simulated cluster, and its gRPC calls. Each call has a connection of its own to
//! a random node, and dropping a call hangs up. `Rules` collects what all clients see, and checks it against etcd's
//! guarantees.

use std::cell::{Cell, RefCell, RefMut};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::NODES;
use super::front_end::Port;
use super::rules::Rules;
use super::stage::Shared;
use super::support::Chance;

/// A message begins with a flag for compression, and its length.
const PREFIX_BYTES: usize = 5;

pub(super) struct Client {
    pub(super) number: u8,
    shared: Rc<Shared>,
    chance: RefCell<Chance>,
    counter: Cell<u16>,
}

impl Client {
    pub(super) fn new(shared: Rc<Shared>, seed: u64, number: u8) -> Self {
        Self {
            number,
            shared,
            chance: RefCell::new(Chance::new(seed << 8 | u64::from(number))),
            counter: Cell::new(0),
        }
    }

    pub(super) fn rules(&self) -> RefMut<'_, Rules> {
        self.shared.rules.borrow_mut()
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.chance.borrow_mut().below(end)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// A number that no client has had.
    pub(super) fn unique(&self) -> i64 {
        self.counter.update(|counter| counter + 1);
        i64::from(self.number) << 16 | i64::from(self.counter.get())
    }

    /// Sleeps for less than this. Returns whether the client is to go on changing keys.
    pub(super) async fn think(&self, ms_max: u64) -> bool {
        sleep(Duration::from_millis(1 + self.below(ms_max))).await;
        !self.shared.is_ending.get()
    }

    /// Begins a call, and sends its first request.
    pub(super) async fn open(&self, path: &str, first: &impl Message) -> Result<Call<'_>, Status> {
        let (node, needs_leader) = (self.below(NODES as u64) as usize, self.one_in(2));
        let address = SocketAddr::from(([127, 0, 0, self.number], self.unique() as u16));
        let port = self.shared.ports.borrow()[node].clone();
        let refused = || Status::unavailable("the connection is refused");
        let port = port.ok_or_else(refused)?;
        let socket = port.connect(address).ok_or_else(refused)?;
        let (mut sender, connection) = h2::client::handshake(socket).await.unwrap();
        tokio::task::spawn_local(connection);
        let request = http::Request::post(format!("http://node{path}"))
            .header("content-type", "application/grpc")
            .header("hasleader", needs_leader.to_string());
        let (head, requests) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        let mut call = Call {
            client: self,
            port,
            needs_leader,
            requests,
            head,
            body: None,
            received: BytesMut::new(),
        };
        call.send(first);
        Ok(call)
    }

    /// Makes a call with one response, and hangs up after `within_ms`.
    pub(super) async fn call<M: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
        within_ms: u64,
    ) -> Result<M, Status> {
        let mut call = self.open(path, request).await?;
        _ = call.requests.send_data(Bytes::new(), true);
        call.next_within(within_ms).await
    }
}

pub(super) struct Call<'a> {
    client: &'a Client,
    port: Port,
    needs_leader: bool,
    requests: SendStream<Bytes>,
    head: ResponseFuture,
    body: Option<RecvStream>,
    received: BytesMut,
}

impl Call<'_> {
    /// If the call has ended, the next response says so.
    pub(super) fn send(&mut self, request: &impl Message) {
        let mut message = BytesMut::new();
        message.put_u8(0);
        message.put_u32(request.encoded_len() as u32);
        request.encode(&mut message).unwrap();
        _ = self.requests.send_data(message.freeze(), false);
    }

    /// The next response, or why there is none. After `DeadlineExceeded` the call can go on.
    pub(super) async fn next_within<M: Message + Default>(&mut self, ms: u64) -> Result<M, Status> {
        let status = match timeout(Duration::from_millis(ms), self.receive()).await {
            Ok(Ok(Ok(message))) => return Ok(M::decode(message).unwrap()),
            Ok(Ok(Err(status))) => status,
            Ok(Err(error)) => {
                let holds = !self.port.is_open();
                self.client
                    .rules()
                    .require(holds, "a node that runs ends a call with a status", &error);
                Status::unavailable("the connection is lost")
            }
            Err(_) => Status::deadline_exceeded("no response has come in time"),
        };
        // Go's client ends a watch for good after this text.
        let holds = self.needs_leader || status.message() != "etcdserver: no leader";
        self.client
            .rules()
            .require(holds, "only a call with hasleader fails for want of one", &status);
        Err(status)
    }

    /// This is cancel-safe.
    async fn receive(&mut self) -> Result<Result<Bytes, Status>, h2::Error> {
        if self.body.is_none() {
            let (head, body) = (&mut self.head).await?.into_parts();
            if let Some(status) = Status::from_header_map(&head.headers) {
                return Ok(Err(status));
            }
            self.body = Some(body);
        }
        let body = self.body.as_mut().unwrap();
        loop {
            if let Some(mut prefix) = self.received.get(1..PREFIX_BYTES)
                && let end = PREFIX_BYTES + prefix.get_u32() as usize
                && end <= self.received.len()
            {
                return Ok(Ok(self.received.split_to(end).freeze().slice(PREFIX_BYTES..)));
            }
            let Some(data) = body.data().await.transpose()? else {
                let status = body
                    .trailers()
                    .await?
                    .and_then(|trailers| Status::from_header_map(&trailers));
                return Ok(Err(
                    status.unwrap_or_else(|| Status::internal("the call has no status"))
                ));
            };
            body.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
    }
}

/// Whether a client may repeat its call after this status.
pub(super) fn is_passing(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}
