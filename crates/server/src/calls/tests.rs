//! Tests of typed calls. The test plays the part of the reactor, so nothing depends on timing.
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use std::pin::pin;
use std::task::Context;

use quorate_acl::{Change, Digest, Rules, SlowHash};
use quorate_api::{Access, Done};
use quorate_proto::{Answer, PlacementCommand};
use quorate_store::{ClientOutcome, RequestId, Standing};

use super::*;

const CHANGE: Request = Request::Place(PlacementCommand::Rebalance);
const RIGHT: SlowHash = SlowHash([1; 32]);
const WRONG: SlowHash = SlowHash([2; 32]);
const LONG: Duration = Duration::from_secs(60);

struct Worker {
    calls: Calls,
    access: Access,
    poll: mio::Poll,
}

fn node(permits: usize, wait_max: Duration) -> (Dispatcher, Worker) {
    let poll = mio::Poll::new().unwrap();
    let (sender, calls) = Calls::new(3, Arc::new(Waker::new(poll.registry(), mio::Token(0)).unwrap()));
    (
        Dispatcher::new(vec![sender], permits, wait_max),
        Worker {
            calls,
            access: Access::default(),
            poll,
        },
    )
}

impl Worker {
    fn turn(&mut self) -> Vec<Step> {
        self.calls.receive();
        self.calls.advance(&CallContext {
            access: &self.access,
            routes: &[],
            replicas: None,
            cluster_version: quorate_proto::CLUSTER_VERSION_MAX,
            timeout_ms: 1,
            wall_ms: 0,
        })
    }

    fn submitted(&mut self) -> RequestId {
        let [Step::Submit(request)] = &self.turn()[..] else {
            panic!("not one request")
        };
        request.id
    }

    fn hashing(&mut self) -> RequestId {
        let [Step::Hash { id, host, .. }] = &self.turn()[..] else {
            panic!("not one password")
        };
        assert_eq!((worker_of(*id), host.as_str()), (Some(3), "[::1]"));
        *id
    }

    fn refused(&mut self) -> &'static str {
        let [Step::Refused { refusal, .. }] = &self.turn()[..] else {
            panic!("not one refusal")
        };
        refusal.reason
    }

    fn complete(&mut self, id: RequestId, config: i64) {
        self.calls.complete(id, ClientOutcome::Done(Answer::Int(config)));
    }

    fn set_user(&mut self, name: &str, words: &str) {
        let mut rules = Rules::new(name.as_bytes(), words.split(' ').map(str::as_bytes)).unwrap();
        rules.hash(|_, _| RIGHT);
        self.access.users = Arc::new(self.access.users.changed(&Change::Set(rules), 1, 0).unwrap());
    }

    fn is_woken(&mut self) -> bool {
        let mut events = mio::Events::with_capacity(1);
        self.poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
        !events.is_empty()
    }
}

async fn changes(dispatcher: &Dispatcher, user: Option<&str>, count: usize) -> Result<Outcomes, Failed> {
    let caller = Caller {
        address: "[::1]:5".parse().unwrap(),
        origin: Default::default(),
        login: user.map(|user| super::Proof::Password((user.into(), Digest::of(b"secret")))),
    };
    dispatcher.stream(caller, vec![CHANGE; count]).await
}

async fn fault(outcomes: &mut Outcomes) -> Fault {
    outcomes.next().await.unwrap().unwrap_err().fault
}

fn waits(future: impl Future) -> bool {
    pin!(future)
        .poll(&mut Context::from_waker(std::task::Waker::noop()))
        .is_pending()
}

#[tokio::test]
async fn a_place_is_free_only_when_both_ends_are_done() {
    let (dispatcher, mut worker) = node(1, LONG);
    let first = changes(&dispatcher, None, 1).await.unwrap();
    let id = worker.submitted();
    drop(first);
    assert!(
        waits(changes(&dispatcher, None, 1)),
        "callers that go away would fill the store"
    );
    worker.complete(id, 1);

    let second = changes(&dispatcher, None, 1).await.unwrap();
    let id = worker.submitted();
    worker.complete(id, 2);
    assert!(
        waits(changes(&dispatcher, None, 1)),
        "unread outcomes would fill the memory"
    );
    drop(second);
    assert!(!waits(changes(&dispatcher, None, 1)));
}

#[tokio::test]
async fn callers_of_a_stuck_or_ended_worker_learn_whether_anything_can_have_happened() {
    let (dispatcher, mut worker) = node(1, Duration::from_millis(1));
    let mut first = changes(&dispatcher, None, 2).await.unwrap();
    assert_eq!(fault(&mut first).await, Fault::Unknown);
    assert_eq!(first.next().await, None);
    assert_eq!(
        changes(&dispatcher, None, 1).await.err().unwrap().fault,
        Fault::Unavailable
    );
    assert!(worker.turn().is_empty(), "what was given up does not begin");

    let (dispatcher, worker) = node(2, LONG);
    let mut last = changes(&dispatcher, None, 1).await.unwrap();
    drop(worker);
    assert_eq!(fault(&mut last).await, Fault::Unknown);
    assert_eq!(
        changes(&dispatcher, None, 1).await.err().unwrap().fault,
        Fault::Unavailable
    );
}

#[tokio::test]
async fn a_stream_goes_at_the_pace_of_its_caller_and_ends_with_it() {
    let (dispatcher, mut worker) = node(1, LONG);
    let mut outcomes = changes(&dispatcher, None, 100).await.unwrap();
    for config in 1..=3 {
        assert!(worker.is_woken());
        let id = worker.submitted();
        worker.complete(id, config);
        assert!(worker.turn().is_empty() && !worker.is_woken());
        assert_eq!(outcomes.next().await, Some(Ok(Done::Config(config))));
    }
    drop(outcomes);
    assert!(worker.turn().is_empty());
    assert_eq!(dispatcher.permits.available_permits(), 1);
}

#[tokio::test]
async fn a_call_that_is_cancelled_during_its_login_does_nothing_but_a_wrong_guess_is_noted() {
    let (dispatcher, mut worker) = node(1, LONG);
    worker.set_user("ann", "on >secret +@all");
    for hash in [RIGHT, WRONG] {
        let outcomes = changes(&dispatcher, Some("ann"), 1).await.unwrap();
        let id = worker.hashing();
        drop(outcomes);
        worker.calls.hashed(id, Some(hash));
        if hash == WRONG {
            assert_eq!(worker.refused(), "auth");
        }
        assert!(worker.turn().is_empty());
        assert_eq!(dispatcher.permits.available_permits(), 1);
    }
}

#[tokio::test]
async fn each_request_is_judged_by_the_users_of_its_moment() {
    let (dispatcher, mut worker) = node(1, LONG);
    worker.set_user("ann", "on >secret +quorate|place");
    let mut outcomes = changes(&dispatcher, Some("ann"), 4).await.unwrap();
    let id = worker.hashing();
    worker.calls.hashed(id, None);
    assert_eq!(fault(&mut outcomes).await, Fault::Refused);

    let id = worker.hashing();
    worker.calls.hashed(id, Some(RIGHT));
    let id = worker.submitted();
    worker.complete(id, 7);
    assert_eq!(outcomes.next().await, Some(Ok(Done::Config(7))));

    worker.set_user("ann", "-quorate|place");
    assert_eq!(worker.refused(), "command");
    assert_eq!(fault(&mut outcomes).await, Fault::Forbidden);
    worker.set_user("ann", "+@all off");
    assert_eq!(worker.refused(), "auth");
    assert_eq!(fault(&mut outcomes).await, Fault::Unauthenticated);
    assert_eq!(outcomes.next().await, None);
}

/// U1
#[tokio::test]
async fn nothing_begins_while_the_users_may_be_out_of_date() {
    let (dispatcher, mut worker) = node(1, LONG);
    let mut outcomes = changes(&dispatcher, None, 2).await.unwrap();
    worker.access.standing = Standing::InDoubt;
    assert!(worker.turn().is_empty() && waits(outcomes.next()));
    worker.access.standing = Standing::CutOff;
    assert!(worker.turn().is_empty());
    assert_eq!(fault(&mut outcomes).await, Fault::Unavailable);

    worker.set_user("default", ">secret");
    worker.access.standing = Standing::Current;
    assert!(worker.turn().is_empty());
    assert_eq!(fault(&mut outcomes).await, Fault::Unauthenticated);
}
