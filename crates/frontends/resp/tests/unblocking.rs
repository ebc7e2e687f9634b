//! CLIENT UNBLOCK and a disconnect end every blocking command, whichever of its requests is in flight, and no element is
//! lost on the way (W2).
//!
//! The test plays the shard's leader. It first wakes the client in vain, so that the command goes through all its
//! phases, and interrupts it at each request in turn.
//!
//! Codes such as W2 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, ClientsQuery, ForwardBody, Op, Query, UnknownReason, Wait};
use quorate_store::{ClientOutcome, ClientRequest};

use crate::client_support::{FakeStore, Harness, view};

/// Each blocking command on the key `a`, with a command that gives it an element. The key `b` is in another slot.
const COMMANDS: &[(&str, &str)] = &[
    ("BLPOP a 0", PUSH),
    ("BRPOP a 0", PUSH),
    ("BLPOP a b 0", PUSH),
    ("BLMPOP 0 1 a LEFT", PUSH),
    ("BLMOVE a {a}to LEFT LEFT 0", PUSH),
    ("BRPOPLPUSH a b 0", PUSH),
    ("BZPOPMIN a 0", ADD),
    ("BZPOPMAX a b 0", ADD),
    ("BZMPOP 0 1 a MIN", ADD),
    ("XREAD BLOCK 0 STREAMS a 0", APPEND),
    ("XREAD BLOCK 0 STREAMS a $", APPEND),
    ("XREAD BLOCK 0 STREAMS a b $ $", APPEND),
    ("XREADGROUP GROUP g c BLOCK 0 STREAMS a >", APPEND),
    ("XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >", APPEND),
];
const PUSH: &str = "RPUSH a element";
const ADD: &str = "ZADD a 1 element";
const APPEND: &str = "XADD a 1 f element";

/// Enough answers to get through the first run, a wait and a pop that finds nothing, and to the next wait.
const PHASES: usize = 4;
const TIMED_OUT: &str = "*-1\r\n";
const UNBLOCKED: &str = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// How the command is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Alone,
    /// Behind another command, so that a command on several slots tries to pop before it waits.
    Pipelined,
    /// Under ONCE (the exactly-once wrapper), so that a timeout is settled in the log.
    Once,
}

struct Scene {
    client: Harness,
    store: FakeStore,
    /// The requests of the blocked command that have no answer yet.
    in_flight: Vec<ClientRequest>,
    /// Names the case in assertions.
    case: String,
}

fn is_wait(request: &ClientRequest) -> bool {
    matches!(request.body, ForwardBody::Read(Query::Wait(_)))
}

fn is_leave(request: &ClientRequest) -> bool {
    matches!(request.body, ForwardBody::Read(Query::Leave { .. }))
}

fn is_settle(request: &ClientRequest) -> bool {
    matches!(request.body, ForwardBody::Write(Op::Settle { .. }))
}

fn may_take(request: &ClientRequest) -> bool {
    matches!(request.body, ForwardBody::Write(_)) && !is_settle(request)
}

impl Scene {
    /// Sends a command, and answers its first `phase` requests.
    fn new(command: &str, form: Form, phase: usize) -> Self {
        let view = view(&[0]);
        let (mut store, mut client) = (FakeStore::new(view.routes.clone()), Harness::new(view, 1));
        if command.starts_with('X') {
            client.ask(&mut store, "XGROUP CREATE a g 0 MKSTREAM");
            client.ask(&mut store, "XGROUP CREATE b g 0 MKSTREAM");
        }
        let line = match form {
            Form::Alone => command.to_owned(),
            Form::Pipelined => format!("GET earlier\r\n{command}"),
            Form::Once => format!("ONCE {} 1 {command}", &client.ask(&mut store, "ONCE OPEN")[5..37]),
        };
        client.line(&line);
        let mut scene = Self {
            in_flight: client.take(),
            client,
            store,
            case: format!("{command}, {form:?}, phase {phase}"),
        };
        if form == Form::Pipelined {
            scene.answer_next(Answer::Nil);
            assert_eq!(scene.client.output(), "$-1\r\n");
        }
        for _ in 0..phase {
            scene.answer_next(Answer::Ok);
            // The waits at other slots were cancelled, and their answers are ignored.
            let has_left = scene.in_flight.iter().any(is_leave);
            let newest = scene.in_flight.iter().rposition(is_leave).unwrap_or_default();
            scene.in_flight.drain(..newest + usize::from(has_left));
        }
        assert_eq!(scene.client.output(), "", "{}", scene.case);
        scene
    }

    /// Answers the oldest request; with `of_wait` if it is a wait.
    fn answer_next(&mut self, of_wait: Answer) {
        let request = self.in_flight.remove(0);
        let answer = if is_wait(&request) {
            of_wait
        } else if is_leave(&request) {
            Answer::Ok
        } else if is_settle(&request) {
            Answer::NeverRuns
        } else {
            self.store.answer(&request, self.client.wall_ms)
        };
        self.client.complete(&request, ClientOutcome::Done(answer));
        self.in_flight.extend(self.client.take());
    }

    /// Lets another client run a command.
    fn run_elsewhere(&mut self, line: &str) {
        let reply = Harness::new(self.client.view.clone(), 2).ask(&mut self.store, line);
        assert!(!reply.starts_with('-'), "{reply}");
    }

    fn unblock(&mut self, with_error: bool) {
        let (query, mut found) = (
            ClientsQuery::Unblock {
                client: 1,
                with_error,
            },
            None,
        );
        self.client
            .with(|session, context| found = session.answer(&query, context));
        assert!(found.is_some(), "an unblocked command ends: {}", self.case);
        self.in_flight.extend(self.client.take());
    }

    /// Answers all requests as a leader without elements does at once, and returns the client's output. Such a leader
    /// answers a wait only if it is cancelled or has timed out.
    fn finish(&mut self) -> String {
        for _ in 0..20 {
            let Some(oldest) = self.in_flight.first() else {
                return self.client.output();
            };
            let is_cancelled = |later: &ClientRequest| is_leave(later) && later.target == oldest.target;
            let is_answered = !is_wait(oldest)
                || oldest.timeout_ms == Wait::GRACE_MS
                || self.in_flight.iter().any(is_cancelled);
            assert!(is_answered, "an unblocked command ends: {}", self.case);
            self.answer_next(Answer::Nil);
        }
        panic!("an unblocked command ends: {}", self.case)
    }
}

/// Calls `play` for each command, form and phase, with the command that gives it an element.
fn for_each_case(mut play: impl FnMut(Scene, &str)) {
    for (command, fill) in COMMANDS {
        for form in [Form::Alone, Form::Pipelined, Form::Once] {
            // ONCE takes only writes.
            if form != Form::Once || !command.starts_with("XREAD ") {
                (0..PHASES).for_each(|phase| play(Scene::new(command, form, phase), fill));
            }
        }
    }
}

/// The entry point for mutation testing.
pub(crate) fn unblock_in_each_phase() {
    for (with_error, reply) in [(false, TIMED_OUT), (true, UNBLOCKED)] {
        for_each_case(|mut scene, _| {
            scene.unblock(with_error);
            assert_eq!(scene.finish(), reply, "{}", scene.case);
            assert_eq!(scene.client.ask(&mut scene.store, "PING"), "+PONG\r\n");
        });
    }
}

#[test]
fn an_unblocked_command_ends_in_every_phase() {
    unblock_in_each_phase();
}

#[test]
fn every_blocking_command_is_among_the_cases() {
    let mut scene = Scene::new("BLPOP a 0", Form::Alone, 0);
    let mut other = Harness::new(scene.client.view.clone(), 2);
    let listed = other.ask(&mut scene.store, "COMMAND LIST FILTERBY ACLCAT blocking");
    let names = Vec::from_iter(listed.lines().filter(|line| !line.starts_with(['*', '$'])));
    assert!(names.contains(&"blpop"), "{listed}");
    for name in names.iter().filter(|name| !name.starts_with("wait")) {
        let start = format!("{} ", name.to_uppercase());
        assert!(
            COMMANDS.iter().any(|(command, _)| command.starts_with(&start)),
            "{name}"
        );
    }
}

#[test]
fn an_unblocked_client_gets_the_element_that_its_write_takes() {
    let mut writes = 0;
    for_each_case(|mut scene, fill| {
        let is_taking = scene.in_flight.iter().any(may_take);
        writes += usize::from(is_taking);
        scene.unblock(true);
        if is_taking {
            scene.run_elsewhere(fill);
            assert!(scene.finish().contains("element"), "{}", scene.case);
        } else if is_wait(&scene.in_flight[0]) {
            // The wake-up has crossed the cancellation.
            scene.answer_next(Answer::Ok);
            assert!(!scene.in_flight.iter().any(may_take), "{}", scene.case);
        }
    });
    assert!(writes > COMMANDS.len());
}

#[test]
fn the_error_of_an_unblock_does_not_hide_a_write_with_an_unknown_outcome() {
    let mut scene = Scene::new("BLPOP a 0", Form::Alone, 1);
    scene.unblock(true);
    let unknown = ClientOutcome::Unknown(UnknownReason::Timeout);
    scene.client.complete(&scene.in_flight[0], unknown);
    let reply = scene.client.output();
    assert!(reply.starts_with("-UNKNOWN"), "{reply}");
}

#[test]
fn a_wait_that_its_cancellation_may_overtake_is_short() {
    let mut client = Scene::new("BLPOP a 0", Form::Alone, 0).client;
    client = Harness::new(client.view, 2);
    // Under the full order, the wait is sent only when the push has ended.
    client.view.config.pipeline_order = quorate_resp::PipelineOrder::Work;
    client.line("RPUSH a element\r\nBLPOP a 0");
    let wait = client.take().into_iter().find(is_wait).unwrap();
    assert_eq!(wait.timeout_ms, 250 + Wait::GRACE_MS);
}

#[test]
fn a_wait_for_replicas_is_unblocked_and_abandoned() {
    for (command, counts) in [("WAIT 5 0", ":1\r\n"), ("WAITAOF 0 5 0", "*2\r\n:1\r\n:1\r\n")] {
        for (with_error, reply) in [(false, counts), (true, UNBLOCKED)] {
            let mut scene = Scene::new(command, Form::Alone, 0);
            scene.unblock(with_error);
            assert_eq!(scene.client.output(), reply, "{command}");
        }
        let mut client = Scene::new(command, Form::Alone, 0).client;
        client.session.hang_up();
        client.send(b"");
        assert!(client.session.closing(), "{command}");
    }
}

#[test]
fn a_disconnect_ends_the_session_in_every_phase_and_nothing_more_is_taken() {
    for_each_case(|mut scene, _| {
        let before = scene.in_flight.len();
        scene.client.session.hang_up();
        scene.client.send(b"");
        scene.in_flight.extend(scene.client.take());
        for wait in scene.in_flight.iter().filter(|request| is_wait(request)) {
            let cancels = |later: &ClientRequest| is_leave(later) && later.target == wait.target;
            assert!(scene.in_flight.iter().any(cancels), "{}", scene.case);
        }
        for _ in 0..before {
            scene.answer_next(Answer::Ok);
        }
        assert!(scene.in_flight.iter().all(is_leave), "{}", scene.case);
        assert!(scene.client.session.closing(), "{}", scene.case);
        assert_eq!(scene.client.output(), "", "{}", scene.case);
    });
}
