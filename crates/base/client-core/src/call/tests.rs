//! Tests of a command's retries under every kind of failure, without sockets.

use super::*;

/// The time limit of one attempt.
const MAX: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(10);

/// One command for slot 5, with three nodes and a fake clock. The client believes that `a:1` serves the slot.
struct Bench {
    now: Moment,
    begun: Moment,
    routes: Routes,
    rng: SplitMix64,
    call: Call,
}

impl Bench {
    fn new(effect: Effect) -> Self {
        let now = Moment::ZERO;
        let seeds = ["a:1", "b:2", "c:3"].map(str::to_owned);
        let mut routes = Routes::new(&seeds, 0);
        routes.moved(5, "a:1", "b:2");
        Self {
            now,
            begun: now,
            routes,
            rng: SplitMix64::new(1),
            call: Call::new(effect, Some(5), now + DEADLINE, MAX),
        }
    }

    /// Runs until the next attempt is to be sent. Pauses only advance the test's clock.
    fn send(&mut self) -> (String, Mode, Duration) {
        loop {
            match self.call.next(self.now, &mut self.routes) {
                Step::Send { route, until } => return (route.addr, route.mode, until - self.now),
                Step::Sleep(at) => {
                    assert!(at > self.now && at <= self.begun + DEADLINE);
                    self.now = at;
                }
                step => panic!("{step:?}"),
            }
        }
    }

    fn end(&mut self) -> Result<Reply, Error> {
        loop {
            match self.call.next(self.now, &mut self.routes) {
                Step::End(result) => return result,
                Step::Sleep(at) => self.now = at,
                step => panic!("{step:?}"),
            }
        }
    }

    fn attempt_ended(&mut self, (addr, mode, _): (String, Mode, Duration), end: AttemptEnd) {
        let route = Route { addr, mode };
        self.call
            .attempt_ended(end, &route, self.now, &mut self.routes, &mut self.rng);
    }

    /// Runs an attempt that ends like this. Returns the node that it went to.
    fn attempt(&mut self, end: AttemptEnd) -> String {
        let sent = self.send();
        let addr = sent.0.clone();
        self.attempt_ended(sent, end);
        addr
    }
}

fn error(text: &str) -> AttemptEnd {
    AttemptEnd::Reply(Reply::Error(text.into()))
}

fn lost() -> AttemptEnd {
    AttemptEnd::Lost("reset".into())
}

const FORGOTTEN: &str =
    "UNKNOWN the shard has forgotten the session or this seq of it; the write did not run now";
const BUSY: &str = "NOTAPPLIED too many requests under way; the write was not applied";

#[test]
fn answers_and_errors_of_the_command_itself_end_it() {
    for effect in [Effect::Read, Effect::Once, Effect::Plain] {
        let mut bench = Bench::new(effect);
        let sent = bench.send();
        assert_eq!((&*sent.0, sent.1), ("a:1", Mode::Direct));
        assert_eq!(sent.2, if effect == Effect::Plain { DEADLINE } else { MAX });
        bench.attempt_ended(sent, AttemptEnd::Reply(Reply::Int(3)));
        assert_eq!(bench.end(), Ok(Reply::Int(3)));
        let mut bench = Bench::new(effect);
        bench.attempt(error("ERR value is not an integer or out of range"));
        assert!(matches!(bench.end(), Err(Error::Refused(error)) if error.code() == "ERR"));
    }
}

#[test]
fn after_a_broken_connection_another_node_is_asked_except_for_plain_writes() {
    for effect in [Effect::Read, Effect::Once] {
        let mut bench = Bench::new(effect);
        assert_eq!(bench.attempt(lost()), "a:1");
        let (addr, mode, _) = bench.send();
        assert_eq!((&*addr, mode, bench.now), ("b:2", Mode::Proxy, bench.begun));
    }
    let mut bench = Bench::new(Effect::Plain);
    bench.attempt(lost());
    assert!(matches!(bench.end(), Err(Error::Unknown { write: None, .. })));
    let mut bench = Bench::new(Effect::Plain);
    bench.attempt(AttemptEnd::NotSent("refused".into()));
    bench.attempt(error(BUSY));
    bench.attempt(AttemptEnd::Reply(Reply::Nil));
    assert_eq!(
        bench.end(),
        Ok(Reply::Nil),
        "attempts that certainly did not run are repeated"
    );
}

#[test]
fn redirections_are_followed_at_once_but_not_for_ever() {
    let mut bench = Bench::new(Effect::Once);
    for to in ["b:2", "c:3", "a:1"] {
        bench.attempt(error(&format!("MOVED 5 {to}")));
        let (addr, mode, _) = bench.send();
        assert_eq!((&*addr, mode, bench.now), (to, Mode::Direct, bench.begun));
    }
    for round in 0.. {
        let before = bench.now;
        bench.attempt(error("MOVED 5 b:2"));
        bench.send();
        if bench.now > before {
            break;
        }
        assert!(round < 3, "there is a pause when nodes disagree");
    }
}

#[test]
fn at_the_deadline_the_most_important_reason_is_reported() {
    let mut bench = Bench::new(Effect::Once);
    while bench.now < bench.begun + DEADLINE - MAX {
        bench.attempt(error(BUSY));
    }
    bench.now = bench.begun + DEADLINE;
    let busy = Reason::Server(BUSY.into());
    assert_eq!(bench.end(), Err(Error::NotApplied(busy.clone())));

    let mut bench = Bench::new(Effect::Once);
    bench.attempt(AttemptEnd::Silence(MAX));
    bench.attempt(error(BUSY));
    bench.now = bench.begun + DEADLINE;
    let found = bench.end();
    assert!(
        matches!(
            &found,
            Err(Error::Unknown {
                reason: Reason::Silence { .. },
                ..
            })
        ),
        "one attempt may have run, though the last one did not: {found:?}"
    );

    let mut bench = Bench::new(Effect::Read);
    bench.attempt(lost());
    bench.attempt(error("CLUSTERDOWN shard 1 has no leader"));
    bench.now = bench.begun + DEADLINE;
    let reason = Reason::Server("CLUSTERDOWN shard 1 has no leader".into());
    assert_eq!(bench.end(), Err(Error::Unavailable(reason)));

    let mut bench = Bench::new(Effect::Once);
    bench.now += DEADLINE;
    assert_eq!(bench.end(), Err(Error::NotApplied(Reason::NoTime)));
}

#[test]
fn a_forgotten_session_is_replaced_only_if_no_attempt_can_have_run() {
    for refusal in [
        FORGOTTEN,
        "ERR the session was opened in the future by more than 300 s",
    ] {
        let mut bench = Bench::new(Effect::Once);
        bench.attempt(error(BUSY));
        bench.attempt(error(refusal));
        loop {
            match bench.call.next(bench.now, &mut bench.routes) {
                Step::Sleep(at) => bench.now = at,
                Step::Reopen => break,
                step => panic!("{step:?}"),
            }
        }
        bench.attempt(AttemptEnd::Reply(Reply::Int(1)));
        assert_eq!(bench.end(), Ok(Reply::Int(1)));

        let mut bench = Bench::new(Effect::Once);
        bench.attempt(lost());
        bench.attempt(error(refusal));
        let found = bench.end();
        assert!(matches!(&found, Err(Error::Unknown { .. })), "{found:?}");
    }
}

#[test]
fn a_write_that_was_settled_to_never_run_is_not_applied() {
    let mut bench = Bench::new(Effect::Once);
    bench.attempt(lost());
    bench.attempt(error(
        "NOTAPPLIED a STATUS of this session and number settled that it never runs; the write was not applied",
    ));
    assert_eq!(bench.end(), Err(Error::NotApplied(Reason::NeverRuns)));
}

#[test]
fn there_are_pauses_between_failures() {
    let mut bench = Bench::new(Effect::Read);
    let mut attempts = 0;
    while bench.now < bench.begun + DEADLINE - Duration::from_secs(1) {
        bench.attempt(error("CLUSTERDOWN no"));
        attempts += 1;
    }
    assert!((30..100).contains(&attempts), "{attempts} attempts in 9 s");
}

const ALONE: &str = "NOTAPPLIED no majority: 1 of 3 nodes can be reached; the write was not applied";

#[test]
fn the_reported_reason_of_an_outage_outweighs_unreachable_nodes() {
    let mut bench = Bench::new(Effect::Once);
    for _ in 0..3 {
        bench.attempt(error(ALONE));
        bench.attempt(AttemptEnd::NotSent("refused".into()));
    }
    bench.now = bench.begun + DEADLINE;
    assert_eq!(bench.end(), Err(Error::NotApplied(Reason::Server(ALONE.into()))));
}

#[test]
fn with_outage_ends_a_command_ends_once_no_node_has_a_majority() {
    let mut bench = Bench::new(Effect::Once);
    bench.call.outage_ends = true;
    let mut asked = BTreeSet::new();
    let mut attempts = 0;
    while bench.call.ended.is_none() {
        attempts += 1;
        let sent = bench.send();
        asked.insert(sent.0.clone());
        let end = if sent.0 == "c:3" {
            error(ALONE)
        } else {
            AttemptEnd::NotSent("refused".into())
        };
        bench.attempt_ended(sent, end);
    }
    assert_eq!(asked.len(), 3, "{asked:?}");
    assert_eq!(attempts, 3, "each is asked once");
    assert!(bench.now < bench.begun + Duration::from_secs(1));
    assert_eq!(bench.end(), Err(Error::NotApplied(Reason::Server(ALONE.into()))));
}
