//! Calls the node on behalf of an HTTP client, and turns outcomes into status codes and JSON.
//!
//! A *typed call* passes a request to a worker thread, which checks the client's permissions and runs it; see
//! `calls.rs`.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_api::{Done, Failed, Fault, Field, Request, Row, placement_words};
use quorate_proto::PlacementCommand;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::calls::{CallSender, Caller, Dispatcher};
use crate::explain::{Listed, explain};

/// The most typed calls in progress. Further calls wait.
const UNDER_WAY_MAX: usize = 8;

/// Creates the endpoint's dispatcher. It waits a second longer than the workers' request timeout.
pub(crate) fn dispatcher(workers: Vec<CallSender>, request_timeout_ms: u32) -> Arc<Dispatcher> {
    let wait_max = Duration::from_millis(u64::from(request_timeout_ms) + 1000);
    Arc::new(Dispatcher::new(workers, UNDER_WAY_MAX, wait_max))
}

/// Makes typed calls with the credentials of one HTTP request.
#[derive(Clone)]
pub(super) struct Node {
    dispatcher: Arc<Dispatcher>,
    caller: Caller,
}

impl Node {
    pub(super) fn new(dispatcher: Arc<Dispatcher>, caller: Caller) -> Self {
        Self { dispatcher, caller }
    }

    pub(super) async fn ask(&self, request: Request) -> Result<Done, ApiError> {
        Ok(self.dispatcher.call(self.caller.clone(), request).await?)
    }

    /// Makes a call, and converts its result to a JSON response.
    pub(super) async fn answer(&self, request: Request) -> Result<Response, ApiError> {
        Ok(response_to(self.ask(request).await?))
    }

    /// Makes a call that is answered with a list.
    pub(super) async fn rows(&self, request: Request) -> Result<Vec<Map<String, Value>>, ApiError> {
        Ok(match self.ask(request).await? {
            Done::Listed(Field::Rows(rows)) => rows.into_iter().map(object).collect(),
            _ => Vec::new(),
        })
    }

    /// Makes a call that is answered with one row.
    pub(super) async fn row(&self, request: Request) -> Result<Map<String, Value>, ApiError> {
        Ok(match self.ask(request).await? {
            Done::Listed(Field::Row(row)) => object(row),
            _ => Map::new(),
        })
    }

    /// Explains a refused placement change, provided the caller may list the groups and stores.
    pub(super) async fn reasons(&self, command: &PlacementCommand) -> Option<Vec<String>> {
        let requests = vec![Request::Config(-1), Request::Stores(None)];
        let mut outcomes = self.dispatcher.stream(self.caller.clone(), requests).await.ok()?;
        let (Ok(Done::Listed(Field::Row(config))), Ok(Done::Listed(Field::Rows(stores)))) =
            (outcomes.next().await?, outcomes.next().await?)
        else {
            return None;
        };
        let (config, stores) = (&object(config), &Vec::from_iter(stores.into_iter().map(object)));
        Some(explain(&placement_words(command), Listed { config, stores }))
    }
}

pub(super) fn response_to(done: Done) -> Response {
    json_response(&match done {
        Done::Ok => json!({ "result": "ok" }),
        Done::Config(num) => json!({ "config": num }),
        Done::Listed(field) => value(field),
        Done::Answer(_) | Done::TooLong => unreachable!("a route that gets an answer converts it itself"),
    })
}

pub(crate) fn object(row: Row) -> Map<String, Value> {
    row.into_iter()
        .map(|(name, field)| (name.to_owned(), value(field)))
        .collect()
}

fn value(field: Field) -> Value {
    match field {
        // As in `ctl --json`, which gets Redis's signed numbers.
        Field::Number(number) => number
            .map(|number| i64::try_from(number).unwrap_or(i64::MAX))
            .into(),
        Field::Text(text) => String::from_utf8_lossy(&text).into(),
        Field::Numbers(numbers) => numbers.into(),
        Field::Texts(texts) => texts.into_iter().map(Field::Text).map(value).collect(),
        Field::Row(row) => object(row).into(),
        Field::Rows(rows) => rows.into_iter().map(object).collect(),
    }
}

/// An error response.
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) why: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, why: impl Into<String>) -> Self {
        let why = why.into();
        Self { status, why }
    }

    pub(super) fn request(why: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }

    /// Adapts the error of a lookup: if the node refuses a lookup permanently, the request was malformed.
    pub(super) fn lookup(mut self) -> Self {
        if self.status == StatusCode::CONFLICT {
            self.status = StatusCode::BAD_REQUEST;
        }
        self
    }
}

impl From<Failed> for ApiError {
    fn from(failed: Failed) -> Self {
        let status = match failed.fault {
            Fault::Unauthenticated => StatusCode::UNAUTHORIZED,
            Fault::Forbidden => StatusCode::FORBIDDEN,
            Fault::Refused => StatusCode::CONFLICT,
            Fault::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Fault::Unknown => StatusCode::GATEWAY_TIMEOUT,
        };
        Self::new(status, failed.text)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"quorate\"")];
        let challenge = (self.status == StatusCode::UNAUTHORIZED).then_some(challenge);
        (
            self.status,
            challenge,
            json_response(&json!({ "error": self.why })),
        )
            .into_response()
    }
}

pub(super) fn json_response(value: &impl Serialize) -> Response {
    // Serialization fails only for maps whose keys are not strings.
    let text = serde_json::to_string_pretty(value).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/json")], text + "\n").into_response()
}
