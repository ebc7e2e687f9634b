//! Tests of shared, slow and cached lookups, with a mock in place of the system's resolver.

use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::task::Wake;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);

fn found() -> Vec<SocketAddr> {
    vec![([127, 0, 0, 1], 7).into()]
}

/// A resolver that hangs on names that begin with `slow` while its gate is locked, with the count of its lookups.
macro_rules! gated_resolver {
    () => {{
        static GATE: RwLock<()> = RwLock::new(());
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        static RESOLVER: Resolver = Resolver::new(|address| {
            ASKED.fetch_add(1, Ordering::SeqCst);
            if address.starts_with("slow") {
                drop(GATE.read());
            }
            Ok(if address.contains("unknown") {
                vec![]
            } else {
                found()
            })
        });
        (&RESOLVER, GATE.write().unwrap(), &ASKED)
    }};
}

#[test]
fn a_hung_lookup_times_out_holds_up_no_other_and_is_not_repeated() {
    let (resolver, gate, asked) = gated_resolver!();
    for _ in 0..1000 {
        let error = resolver.begin("slow:7").wait(SLOW).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
    assert_eq!(resolver.begin("other:7").wait(PATIENCE).unwrap(), found());
    let lookup = resolver.begin("slow:7");
    drop(gate);
    assert_eq!(lookup.wait(PATIENCE).unwrap(), found());
    assert_eq!(asked.load(Ordering::SeqCst), 2);
}

#[test]
fn a_slow_answer_is_cached_until_it_expires_and_a_failure_is_not() {
    let (resolver, gate, asked) = gated_resolver!();
    let lookups = ["slow:7", "slow-unknown:7"].map(|address| resolver.begin(address));
    assert!(lookups.iter().all(|lookup| lookup.wait(SLOW).is_err()));
    drop(gate);
    assert_eq!(lookups[1].wait(PATIENCE).unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(lookups[0].wait(PATIENCE).unwrap(), found());
    assert!(lock(&resolver.entries).keys().eq(["slow:7"]));
    let cache_until = |until| {
        let mut entries = lock(&resolver.entries);
        entries
            .get_mut("slow:7")
            .unwrap()
            .cached_until
            .replace(until)
            .unwrap();
    };
    cache_until(Instant::now() + PATIENCE);
    assert_eq!(resolver.begin("slow:7").answer().unwrap().unwrap(), found());
    assert_eq!(asked.load(Ordering::SeqCst), 2);
    cache_until(Instant::now());
    assert_eq!(resolver.begin("slow:7").wait(PATIENCE).unwrap(), found());
    assert_eq!(asked.load(Ordering::SeqCst), 3);
}

#[test]
fn threads_are_bounded_and_numeric_addresses_need_none() {
    let (resolver, gate, asked) = gated_resolver!();
    let hung: Vec<_> = (0..RUNNING_MAX)
        .map(|n| resolver.begin(&format!("slow{n}:7")))
        .collect();
    let refusal = resolver.begin("other:7").answer().unwrap().unwrap_err();
    assert!(refusal.to_string().starts_with("too many"), "{refusal}");
    assert_eq!(resolver.begin("127.0.0.1:7").answer().unwrap().unwrap(), found());
    drop(gate);
    assert!(hung.iter().all(|lookup| lookup.wait(PATIENCE).is_ok()));
    assert_eq!(resolver.begin("other:7").wait(PATIENCE).unwrap(), found());
    assert_eq!(asked.load(Ordering::SeqCst), RUNNING_MAX + 1);
}

#[test]
fn the_answer_wakes_tasks_that_wait_and_others_leave_nothing_behind() {
    struct Task(Sender<()>);
    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.send(()).unwrap();
        }
    }
    let (resolver, gate, _) = gated_resolver!();
    let (sender, woken) = channel();
    let waker = Waker::from(Arc::new(Task(sender)));
    let poll = |lookup: &mut Lookup| Pin::new(lookup).poll(&mut Context::from_waker(&waker));
    let mut waiting = resolver.begin("slow:7");
    assert!(poll(&mut waiting).is_pending());
    assert!(poll(&mut resolver.begin("slow:7")).is_pending());
    assert_eq!(lock(&waiting.shared.state).wakers.len(), 1);
    drop(gate);
    woken.recv_timeout(PATIENCE).unwrap();
    assert!(matches!(poll(&mut waiting), Poll::Ready(Ok(addresses)) if addresses == found()));
}
