//! Logs why gRPC calls with malformed headers are reset.
//!
//! `h2` resets such a call before any front end sees it, and tells the cause only in an event of level debug. Some clients
//! send an `:authority` that it rejects, and their users would find nothing in the log.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Directive;
use tracing_subscriber::layer::{Context, Layer};

/// At level debug, this module of `h2` reports nothing but malformed headers, unless the server pushes.
const TARGET: &str = "h2::server";
/// Such clients fail at every call, and repeat them.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Replaces those events by a warning.
#[derive(Default)]
pub(crate) struct MalformedCalls {
    warned: Mutex<Option<Instant>>,
}

impl MalformedCalls {
    /// What the log's filter must let through.
    pub(crate) fn directive() -> Directive {
        format!("{TARGET}=debug").parse().expect("the directive is valid")
    }

    fn is_due(&self) -> bool {
        let mut warned = self.warned.lock();
        let is_due = warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY);
        if is_due {
            *warned = Some(Instant::now());
        }
        is_due
    }
}

impl<S: Subscriber> Layer<S> for MalformedCalls {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let is_malformed = event.metadata().target() == TARGET && *event.metadata().level() == Level::DEBUG;
        if is_malformed && self.is_due() {
            let mut cause = String::new();
            event.record(&mut |_: &Field, value: &dyn Debug| cause = format!("{value:?}"));
            tracing::warn!(
                cause = format_args!("{cause:.300}"),
                "gRPC call reset: its headers are malformed; if its :authority lists several addresses, give the client one \
                 address or a DNS name, or set its option grpc.default_authority"
            );
        }
        !is_malformed
    }
}
