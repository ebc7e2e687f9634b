//! A connection of a client of TiKV or TinyKV: checks its login, and passes each call to its method.

use std::pin::pin;
use std::sync::Arc;

use h2::RecvStream;
use quorate_proto::KeySpace;
use tonic::{Code, Status};

use crate::budget::Memory;
use crate::codec::only_request;
use crate::http2::{Service, Socket, refuse_web_pages, serve_connection};
use crate::inbox::{Inbox, Metered};
use crate::methods::{self, Route};
use crate::outbox::Outbox;
use crate::session::{Node, Pending, Session};
use crate::{batch, fields, health, scheduler, timestamps};

const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The size limit for requests that need no login. It keeps them from using the memory for large messages.
const UNAUTHENTICATED_BYTES_MAX: usize = 256;

/// Serves a connection until it ends. Placement driver (PD) calls are answered for the key space `space`.
pub async fn serve(socket: Box<dyn Socket>, space: KeySpace, node: Box<dyn Node>, memory: Arc<Memory>) {
    serve_connection(socket, memory, |budget, is_closing| {
        Session::new(node, space, budget, is_closing)
    })
    .await;
}

impl Service for Session {
    const STREAMS_MAX: u32 = 256;
    const HAS_BURSTS: bool = false;

    async fn call(&self, request: http::Request<RecvStream>, outbox: &mut Outbox) -> Result<(), Status> {
        refuse_web_pages(request.headers())?;
        call(&self.for_call(request.headers()), request, outbox).await
    }

    async fn closing(&self) {
        self.node.closing().await;
    }

    async fn is_unwanted(&self) -> bool {
        self.admit()
            .await
            .is_err_and(|status| status.code() == Code::Unauthenticated)
    }
}

async fn call(
    session: &Arc<Session>,
    request: http::Request<RecvStream>,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    let path = request.uri().path();
    let Some(route) = methods::route(path) else {
        return Err(methods::unimplemented(session, path));
    };
    let bytes_max = if methods::needs_login(path) {
        outbox.unless_cancelled(pin!(session.admit())).await??;
        fields::check_headers(session, request.headers());
        REQUEST_BYTES_MAX
    } else {
        UNAUTHENTICATED_BYTES_MAX
    };
    let request = request.map(|stream| Metered::new(stream, Arc::clone(&session.budget), bytes_max));
    let inbox = |request| Inbox::new(request, session.is_closing.clone());
    let stream: Pending<'_, _> = match route {
        Route::Unary(method) => {
            let reply = async {
                let request = only_request(request, &session.budget, bytes_max).await?;
                method.run(session, request).await
            };
            let reply = outbox.unless_cancelled(pin!(reply)).await??;
            outbox.reply(reply).await?;
            return outbox.end(Status::ok(""));
        }
        Route::Batch => Box::pin(batch::serve(session, inbox(request), outbox)),
        Route::Timestamps => Box::pin(timestamps::serve(session, inbox(request), outbox)),
        Route::Regions => Box::pin(scheduler::query_regions(session, inbox(request), outbox)),
        Route::HealthWatch => Box::pin(health::watch(session, inbox(request), outbox)),
    };
    stream.await?;
    if *session.is_closing.borrow() {
        return Err(Status::unavailable("the node is shutting down"));
    }
    outbox.end(Status::ok(""))
}
