//! A leader may answer a plain SET once it is committed, before it is applied. Later reads must still see it
//! (A12 in `docs/internals/rules.md`).
//!
//! To hold up the applying, the tests make a write *cold*: it needs rows from the disk, and so waits for a
//! background job.

use quorate_proto::{Answer, ForwardBody, KeyEvents, Op, Query, ScanPosition, Session, UnknownReason};
use quorate_redis_shard::RedisInput;
use quorate_request::session_id;
use quorate_store::{ClientOutcome, Job};

use super::scene::*;

scenes! {
    a_set_is_answered_before_the_disk_and_only_reads_of_its_key_wait
    a_read_of_all_keys_waits_for_a_set_that_was_answered
    a_set_passes_a_cold_write_which_later_reads_then_see
    a_set_does_not_pass_a_write_of_unnamed_keys
    a_forwarded_set_is_answered_before_the_disk
    a_set_that_its_session_refuses_is_not_answered_early
    a_set_waits_for_its_keyspace_event
}

impl Scene {
    /// Commits a write whose job is still to run. Returns that job and those that read ahead.
    fn cold_write(&mut self, write: ForwardBody) -> Vec<Job> {
        self.while_cold(self.leader, |scene| scene.send(write, None))
    }

    /// The answers that come once the jobs have ended.
    fn after_jobs(&mut self, jobs: Vec<Job>) -> Vec<Answer> {
        self.end_jobs(self.leader, jobs);
        self.ask([])
    }
}

fn a_set_is_answered_before_the_disk_and_only_reads_of_its_key_wait(scene: &mut Scene) {
    let jobs = scene.cold_write(put("a", "3"));
    assert_eq!(scene.ask([put("c", "4")]), [OK, OK]);
    assert_eq!(scene.ask([get("a"), get("b"), get("c")]), [value("2")]);
    assert_eq!(scene.after(2 * READ_WAIT_TICKS), []);
    assert_eq!(scene.after_jobs(jobs), [value("3"), value("4")]);
}

fn a_read_of_all_keys_waits_for_a_set_that_was_answered(scene: &mut Scene) {
    let count = || {
        ForwardBody::Read(Query::Scan {
            from: ScanPosition::default(),
            end_slot: 16_384,
            limit: 10,
            pattern: None,
            count_only: true,
        })
    };
    let before = scene.ask([count()]);
    let jobs = scene.cold_write(put("new", "1"));
    assert_eq!(scene.ask([count()]), [OK]);
    let after = scene.after_jobs(jobs);
    assert!(after != before && after == scene.ask([count()]), "{after:?}");
}

fn a_set_passes_a_cold_write_which_later_reads_then_see(scene: &mut Scene) {
    let jobs = scene.cold_write(incr("b"));
    assert_eq!(scene.ask([put("a", "3")]), [OK]);
    assert_eq!(scene.ask([get("b")]), []);
    assert_eq!(scene.after(2 * READ_WAIT_TICKS), []);
    assert_eq!(scene.after_jobs(jobs), [Answer::Int(3), value("3")]);
}

fn a_set_does_not_pass_a_write_of_unnamed_keys(scene: &mut Scene) {
    let jobs = scene.cold_write(incr("b"));
    assert_eq!(scene.ask([ForwardBody::Write(Op::Flush)]), []);
    assert_eq!(scene.ask([put("a", "3")]), []);
    assert_eq!(scene.after_jobs(jobs), [Answer::Int(3), OK, OK]);
}

fn a_forwarded_set_is_answered_before_the_disk(scene: &mut Scene) {
    let (jobs, follower) = (scene.cold_write(incr("b")), scene.followers()[0]);
    for text in ["3", "4"] {
        scene.cluster.ask(follower, 1, put("a", text));
        assert_eq!(scene.answers_at(follower), [OK]);
    }
    assert_eq!(scene.after_jobs(jobs), [Answer::Int(3)]);
    assert_eq!(scene.ask([get("a")]), [value("4")]);
}

fn a_set_that_its_session_refuses_is_not_answered_early(scene: &mut Scene) {
    let (jobs, client) = (
        scene.cold_write(incr("b")),
        session_id(scene.cluster.times.wall_ms, 7),
    );
    let numbered = |seq| Session {
        client,
        seq,
        lowest: seq,
        position: 0,
    };
    assert_eq!(scene.once(numbered(2), put("a", "3")), [OK]);
    // The first write has acknowledged this number.
    assert_eq!(scene.once(numbered(1), put("a", "4")), []);
    scene.end_jobs(scene.leader, jobs);
    let outcomes = scene.outcomes_at(scene.leader);
    assert_eq!(outcomes[1..], [ClientOutcome::Unknown(UnknownReason::Forgotten)]);
    assert_eq!(scene.ask([get("a")]), [value("3")]);
}

fn a_set_waits_for_its_keyspace_event(scene: &mut Scene) {
    scene.input(RedisInput::KeyEvents(KeyEvents::parse(b"K$").unwrap()).into());
    scene.after(2);
    let jobs = scene.cold_write(put("a", "3"));
    assert_eq!(scene.ask([]), []);
    assert_eq!(scene.after_jobs(jobs), [OK]);
}
