//! etcd's JSON gateway: serves the methods of the gRPC API as POST requests, by HTTP/1.1 or HTTP/2.
//!
//! Requests are translated to protocol buffers and responses back, so the handlers know nothing of JSON. A stream sends a
//! line for each response.

use std::convert::Infallible;
use std::fmt::Display;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method as Verb, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, Either, Full};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_tikv::Socket;
use quorate_tikv::transport::{Charge, Reply, Service as _, refuse_web_pages};
use serde_json::json;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::exchange::{Requests, Responses};
use crate::methods::{self, Handler, Method};
use crate::session::Session;
use crate::{json, probes};

/// How long a connection may be idle, or take for a request's head or body.
const WAIT_MAX: Duration = Duration::from_secs(120);
const HEAD_BYTES_MAX: usize = 64 << 10;

pub(crate) type Body = Either<Full<Bytes>, Lines>;

/// Serves a connection of HTTP/1.1 until it ends. `session` gets a flag that rises when the node shuts down.
pub(crate) async fn serve(socket: Box<dyn Socket>, session: impl FnOnce(watch::Receiver<bool>) -> Session) {
    let (close_streams, is_closing) = watch::channel(false);
    let session = &session(is_closing);
    let service = hyper::service::service_fn(|request| async move {
        let mut response = answer(session, request).await;
        if session.is_unwanted().await {
            response
                .headers_mut()
                .insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
        }
        Ok::<_, Infallible>(response)
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(WAIT_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    let mut connection = pin!(http.serve_connection(TokioIo::new(socket), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        () = session.server.node.closing() => {}
    }
    close_streams.send_replace(true);
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

/// The body of a request.
pub(crate) trait Incoming: http_body::Body<Data = Bytes, Error: Display> + Unpin {}

impl<B: http_body::Body<Data = Bytes, Error: Display> + Unpin> Incoming for B {}

/// The response to a request.
pub(crate) async fn answer(connection: &Session, request: Request<impl Incoming>) -> Response<Body> {
    let verb = request.method();
    let is_page = matches!(*verb, Verb::GET | Verb::HEAD);
    if is_page && request.uri().path() == "/metrics" {
        let mut response = match probes::metrics(connection, request.headers()).await {
            Ok(text) => response(StatusCode::OK, Either::Left(text.into())),
            Err(status) => return failure(&status, error_of_call),
        };
        let text = header::HeaderValue::from_static("text/plain; version=0.0.4");
        response.headers_mut().insert(header::CONTENT_TYPE, text);
        return response;
    } else if is_page && let Some((status, text)) = probes::page(connection, request.uri()).await {
        return response(status, Either::Left(text.into()));
    }
    let method = match methods::by_json_path(request.uri().path()) {
        Ok(method) => method,
        Err(status) => return failure(&status, error_of_call),
    };
    let called = call(connection, method, request).await;
    called.unwrap_or_else(|status| match method.handler {
        Handler::Unary(_) => failure(&status, error_of_call),
        Handler::Stream(_) => failure(&status, error_of_stream),
    })
}

async fn call(
    connection: &Session,
    method: &'static Method,
    request: Request<impl Incoming>,
) -> Result<Response<Body>, Status> {
    if request.method() != Verb::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }
    refuse_web_pages(request.headers())?;
    let (session, bytes_max) = method.admit(connection, request.headers()).await?;
    // Base64 takes four bytes for three.
    let text = timeout(
        WAIT_MAX,
        read_body(&session, request.into_body(), bytes_max / 2 * 3),
    )
    .await;
    let (text, charge) = text.map_err(|_| Status::deadline_exceeded("the request is incomplete"))??;
    let mut requests = json::requests(&session.budget, &json::descriptor(method.messages[0]), &text)?;
    drop((text, charge));
    let body = match method.handler {
        Handler::Unary(handler) => {
            let reply = method
                .timed(&session, handler, requests.next().unwrap_or_default())
                .await?;
            return whole_response(to_json(&session, method, reply, ["", ""]).await?).await;
        }
        Handler::Stream(handler) => {
            let ((replies, mut replied), (lines, receiver)) = (mpsc::channel(1), mpsc::channel(1));
            // A failure before the first response decides the HTTP status.
            let (fail_early, failed_early) = oneshot::channel();
            tokio::spawn(async move {
                let mut fail_early = Some(fail_early);
                let translate = async {
                    while let Some(reply) = replied.recv().await {
                        let line = to_json(&session, method, reply, ["{\"result\":", "}\n"]).await?;
                        // Some clients take each chunk of HTTP for one response.
                        let line = line.into_bytes(&session.budget).await?;
                        fail_early = None;
                        let _ = timeout(WAIT_MAX, lines.send(line))
                            .await
                            .map_err(|_| Status::unavailable("the client does not read"))?;
                    }
                    Ok(())
                };
                let (requests, responses) = (Requests::Json(requests), Responses::Json(replies));
                let handle = async { Ok(method.streamed(&session, handler, requests, responses).await) };
                let ended: Result<_, Status> = tokio::select! {
                    ended = async { tokio::try_join!(handle, translate) } => ended,
                    () = lines.closed() => return,
                };
                if let Err(status) = ended.and_then(|(handled, ())| handled) {
                    match fail_early {
                        Some(fail_early) => _ = fail_early.send(status),
                        None => _ = timeout(WAIT_MAX, lines.send(error_of_stream(&status).into())).await,
                    }
                }
            });
            if let Ok(status) = failed_early.await {
                return Err(status);
            }
            Either::Right(Lines(receiver))
        }
    };
    Ok(response(StatusCode::OK, body))
}

/// Reads a request's body, and charges it to the connection's memory while it arrives.
async fn read_body(
    session: &Session,
    mut body: impl Incoming,
    bytes_max: usize,
) -> Result<(Vec<u8>, Option<Charge>), Status> {
    let (mut text, mut charge) = (Vec::new(), None);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::invalid_argument(error.to_string()))?;
        text.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if text.len() > bytes_max {
            return Err(Status::resource_exhausted(
                "grpc: received message larger than max",
            ));
        }
        drop(charge);
        charge = session.budget.charge(text.capacity())?;
    }
    Ok((text, charge))
}

/// Translates a response, and puts it between two texts.
async fn to_json(
    session: &Session,
    method: &Method,
    reply: Reply,
    around: [&str; 2],
) -> Result<Reply, Status> {
    let resources = (&session.budget, &session.tenant.translations);
    json::response(resources, json::descriptor(method.messages[1]), reply, around).await
}

/// Sends a text no faster than the client reads it.
async fn whole_response(mut text: Reply) -> Result<Response<Body>, Status> {
    let (length, mut piece) = (text.bytes(), text.next_piece().await?.unwrap_or_default());
    if piece.len() == length {
        return Ok(response(StatusCode::OK, Either::Left(piece.into())));
    }
    let (pieces, receiver) = mpsc::channel(1);
    // If this ends early, the body is shorter than its header says, and the connection is closed.
    tokio::spawn(async move {
        while let Ok(Ok(())) = timeout(WAIT_MAX, pieces.send(piece)).await
            && let Ok(Some(next)) = text.next_piece().await
        {
            piece = next;
        }
    });
    let mut response = response(StatusCode::OK, Either::Right(Lines(receiver)));
    response
        .headers_mut()
        .insert(header::CONTENT_LENGTH, length.into());
    Ok(response)
}

fn response(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    (response.headers_mut()).insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static("application/json"),
    );
    response
}

/// Clients of older versions of etcd look for the text under `error`.
fn error_of_call(status: &Status) -> String {
    json!({ "error": status.message(), "code": status.code() as i32, "message": status.message() })
        .to_string()
}

/// The last line of a stream.
fn error_of_stream(status: &Status) -> String {
    let code = status.code() as i32;
    let error = json!({ "code": code, "grpc_code": code, "message": status.message() });
    format!("{}\n", json!({ "error": error }))
}

fn failure(status: &Status, text: fn(&Status) -> String) -> Response<Body> {
    let http_status = match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    response(http_status, Either::Left(text(status).into()))
}

/// A body that a task sends piece by piece.
pub(crate) struct Lines(mpsc::Receiver<Bytes>);

impl http_body::Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0
            .poll_recv(context)
            .map(|line| line.map(|line| Ok(Frame::data(line))))
    }
}
