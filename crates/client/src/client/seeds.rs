//! The first contact with a cluster, through the seed nodes that the user has named. They are asked in order with
//! staggered starts, so that a name that does not resolve, or a node that hangs, does not use up the whole deadline.

use std::time::{Duration, Instant};

use quorate_client_core::{AttemptEnd, BackgroundCall, Mode, Route};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Client, frame};
use crate::net::Frame;
use crate::{Error, Reason};

/// How long a node is asked alone before the next one is asked as well.
const HEAD_START: Duration = Duration::from_millis(250);

impl Client {
    /// Reads the map of slots from the first node that answers.
    pub(super) async fn read_first_map(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let route = |addr: &String| Route {
            addr: addr.clone(),
            mode: Mode::Proxy,
        };
        let routes: Vec<Route> = shared.machine().nodes().iter().map(route).collect();
        let until = Instant::now() + self.deadline;
        // With a short deadline or many nodes, the last one still gets half of the time.
        let head_start = HEAD_START.min(self.deadline.div_f64(2.0 * routes.len().max(1) as f64));
        let mut failures = vec![None; routes.len()];
        let mut unasked = routes.iter().cloned().enumerate();
        // Dropping this cancels the attempts that are still under way.
        let mut attempts = JoinSet::new();
        loop {
            if let Some((index, route)) = unasked.next() {
                let shared = shared.clone();
                attempts.spawn(async move {
                    let frame = frame(&Frame::default(), BackgroundCall::ReadMap.args(), None);
                    (index, shared.pool.ask_patiently(&route, frame, until).await)
                });
            }
            let (index, end) = match timeout(head_start.max(Duration::from_millis(1)), attempts.join_next())
                .await
            {
                Ok(Some(Ok(ended))) => ended,
                Ok(Some(Err(error))) => return Err(Error::Unavailable(Reason::Runtime(error.to_string()))),
                Ok(None) => break,
                Err(_) => continue,
            };
            let (mut machine, now) = (shared.machine(), shared.now());
            match machine.first_map(end, &routes[index], now) {
                Ok(()) => {}
                // A user that may not read the map learns it from redirections.
                Err(Error::Refused(error)) if error.code() == "NOPERM" => {}
                Err(Error::Refused(error)) if matches!(error.code(), "NOAUTH" | "WRONGPASS") => {
                    return Err(Error::Refused(error));
                }
                Err(error) => {
                    failures[index] = Some(error);
                    continue;
                }
            }
            // The nodes before this one have failed or are late. Reporting them in order makes this one the next to ask.
            for route in &routes[..index] {
                let _ = machine.first_map(AttemptEnd::NotSent(String::new()), route, now);
            }
            return Ok(());
        }
        Err(all_failed(&routes, failures.into_iter().flatten().collect()))
    }
}

/// One error that names each node with its own cause. `failures` has one for each of `routes`.
fn all_failed(routes: &[Route], mut failures: Vec<Error>) -> Error {
    if failures.iter().all(|failure| *failure == failures[0]) {
        return failures.pop().unwrap_or(Error::Unavailable(Reason::NoNode));
    }
    let mut causes = failures.into_iter().map(|failure| match failure {
        Error::Unavailable(Reason::NoConnection { why, .. }) => why,
        Error::Unavailable(reason) => reason.to_string(),
        other => other.to_string(),
    });
    let mut why = causes.next().unwrap_or_default();
    for (route, cause) in routes[1..].iter().zip(causes) {
        why += &format!("; cannot connect to {}: {cause}", route.addr);
    }
    let addr = routes[0].addr.clone();
    Error::Unavailable(Reason::NoConnection { addr, why })
}
