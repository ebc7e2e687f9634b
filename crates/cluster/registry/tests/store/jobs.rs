//! Reads that run as jobs on a thread pool, because they are long or *cold* (they need the disk), and events between a
//! read's snapshot and the end of its job (section J of `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_model_redis::scripts::{Runner, ScriptCall, ScriptMode, Shard};
use quorate_proto::{
    Answer, Delay, ForwardBody, Library, OptimisticAnswer, OptimisticRead, Query, Reply, Run, ValidateRead,
    Wait,
};
use quorate_redis_shard::{RedisStore as _, Round};
use quorate_store::{ClientOutcome, Job, JobKind, ReadFrom, Refusal};

use super::scene::*;

scenes! {
    a_cold_read_holds_up_only_the_later_answers_of_its_connection
    reads_behind_one_that_meets_an_expired_key_are_made_again
    a_write_during_the_job_of_a_first_look_is_a_change
    a_hold_outlasts_the_job_that_fetches_its_rows
    a_read_whose_job_hangs_ends_at_its_deadline
    reads_that_time_out_before_their_turn_leave_no_jobs
    a_large_read_at_its_leader_outlasts_its_deadline
    a_deadline_that_is_written_during_a_search_is_found
    work_that_touches_no_rows_climbs_to_a_long_job
    a_read_ends_wherever_it_is_served_when_its_caller_has_gone
    a_read_ends_when_its_node_has_given_up_the_attempt
    a_long_read_preempts_a_connection_that_has_more_threads
    long_reads_of_many_connections_get_time_slices
    a_watch_begins_with_the_view_of_its_job
    nobody_overtakes_a_wait_that_a_job_tries_out
    a_collection_that_is_deleted_during_a_search_is_swept
    a_new_leader_parks_requests_until_a_job_has_read_what_is_prepared
    a_cold_swap_breaks_only_the_watches_of_keys_that_it_brings
    a_large_entry_of_a_round_is_proposed_only_for_its_own_script
}

impl Scene {
    /// Sends the leader a read on connection 1.
    fn cold_read(&mut self, read: ForwardBody) -> Vec<Job> {
        self.while_cold(self.leader, |scene| scene.cluster.ask(scene.leader, 1, read))
    }
}

fn a_cold_read_holds_up_only_the_later_answers_of_its_connection(scene: &mut Scene) {
    let (leader, follower) = (scene.leader, scene.followers()[0]);
    for (client, server, from) in [
        (leader, leader, ReadFrom::Leader),
        (follower, leader, ReadFrom::Leader),
        (follower, follower, ReadFrom::Stale),
    ] {
        let read = |scene: &mut Scene, stream| scene.cluster.ask_from(from, client, stream, get("a"));
        let write = |scene: &mut Scene, text| {
            assert_eq!(scene.ask([put("a", text)]), [OK]);
            scene.cluster.tick(3);
        };
        write(scene, "1");
        let first = scene.while_cold(server, |scene| read(scene, 1));
        write(scene, "2");
        let second = scene.while_cold(server, |scene| read(scene, 1));
        write(scene, "3");
        read(scene, 1);
        read(scene, 2);
        scene.end_jobs(server, second);
        assert_eq!(scene.answers_at(client), [value("3")]);
        scene.end_jobs(server, first);
        assert_eq!(scene.answers_at(client), ["1", "2", "3"].map(value));
    }
}

fn reads_behind_one_that_meets_an_expired_key_are_made_again(scene: &mut Scene) {
    scene.ask([expire("a", 10)]);
    scene.cluster.times.wall_ms += 20;
    let jobs = scene.cold_read(get("a"));
    assert_eq!(scene.ask([put("a", "older")]), [OK]);
    scene.cluster.ask(scene.leader, 1, get("a"));
    assert_eq!(scene.ask([put("a", "newer")]), [OK]);
    scene.end_jobs(scene.leader, jobs);
    assert_eq!(scene.ask([]), ["newer", "newer"].map(value));
}

fn a_write_during_the_job_of_a_first_look_is_a_change(scene: &mut Scene) {
    let (keys, wants_values) = (vec!["a".into()], true);
    let jobs = scene.cold_read(ForwardBody::Read(Query::OptimisticRead(Box::new(
        OptimisticRead { keys, wants_values },
    ))));
    assert_eq!(scene.ask([put("a", "2")]), [OK]);
    scene.end_jobs(scene.leader, jobs);
    let OptimisticAnswer { mark, answers } = OptimisticAnswer::of(&scene.ask([])[0]).unwrap();
    assert_eq!(answers, [Some(value("1"))]);
    let slots = vec![kv::slot_of(b"a")];
    assert_eq!(
        scene.ask([ForwardBody::Read(Query::ValidateRead(Box::new(ValidateRead {
            slots,
            mark
        })))]),
        [NIL]
    );
}

fn a_hold_outlasts_the_job_that_fetches_its_rows(scene: &mut Scene) {
    let mut asked = hold(1, &["a"]);
    asked.silence_us_max = 200_000;
    let jobs = scene.cold_read(asking(asked));
    assert_eq!(scene.ask([put("a", "2")]), []);
    assert_eq!(scene.after(20), []);
    scene.end_jobs(scene.leader, jobs);
    assert_eq!(held_in(&scene.ask([])[0]).rows, [string("a", "1")]);
    assert_eq!(scene.after(6), [OK], "now the coordinator is silent");
}

fn a_read_whose_job_hangs_ends_at_its_deadline(scene: &mut Scene) {
    for client in [scene.leader, scene.followers()[0]] {
        let jobs = scene.while_cold(scene.leader, |scene| scene.cluster.ask(client, 1, get("a")));
        scene.cluster.tick(50);
        scene.cluster.ask(client, 1, get("a"));
        scene.cluster.tick(51);
        let outcomes = [
            ClientOutcome::NotApplied(Refusal::Delayed(quorate_proto::Delay::Read)),
            ClientOutcome::Done(value("1")),
        ];
        assert_eq!(scene.outcomes_at(client), outcomes);
        scene.end_jobs(scene.leader, jobs);
        assert_eq!(scene.outcomes_at(client), []);
    }
}

fn reads_that_time_out_before_their_turn_leave_no_jobs(scene: &mut Scene) {
    let leader = scene.leader;
    let jobs = scene.while_cold(leader, |scene| {
        (1..=100).for_each(|stream| scene.cluster.ask(leader, stream, get("a")));
    });
    assert!(jobs.len() < 100, "some reads wait for their turn");
    scene.cluster.tick(101);
    assert_eq!(scene.outcomes_at(leader).len(), 100);
    scene.end_jobs(leader, jobs);
    assert_eq!(scene.store().effects().jobs.len(), 0);
}

fn a_large_read_at_its_leader_outlasts_its_deadline(scene: &mut Scene) {
    let (leader, large) = (scene.leader, "v".repeat(2 << 20));
    assert_eq!(scene.ask([put("a", &large)]), [OK]);
    for client in [leader, scene.followers()[0]] {
        scene.cluster.nodes[leader].holds_jobs = true;
        scene.cluster.ask(client, 1, get("a"));
        scene.cluster.tick(210);
        assert_eq!(scene.answers_at(client), []);
        scene.cluster.nodes[leader].holds_jobs = false;
        assert!(scene.answers_at(client) == [Answer::Bulk(large.clone().into())]);
    }
}

fn a_deadline_that_is_written_during_a_search_is_found(scene: &mut Scene) {
    scene.cluster.tick(10);
    // A new leader searches, and finds no deadline at all.
    let next = scene.followers()[0];
    scene.begin_transfer(next);
    scene.cluster.run();
    scene.leader = next;
    // Its first search is for garbage, and that for keys would wait for it.
    scene.cluster.tick(1);
    let jobs = scene.while_cold(scene.leader, |scene| scene.cluster.tick(6));
    scene.ask([expire("a", 100)]);
    scene.end_jobs(scene.leader, jobs);
    scene.cluster.tick(20);
    assert_eq!(scene.cluster.nodes[scene.leader].data_pairs(), 1);
}

fn work_that_touches_no_rows_climbs_to_a_long_job(scene: &mut Scene) {
    scene.ask([command(&["sadd", "s", "m"]).into_body(0, true)]);
    let mut jobs = scene.cold_read(command(&["srandmember", "s", "-140000"]).into_body(0, false));
    for kind in [JobKind::Short, JobKind::Medium, JobKind::Long] {
        assert_eq!(Vec::from_iter(jobs.iter().map(Job::kind)), [kind]);
        scene.end_jobs(scene.leader, jobs);
        jobs = std::mem::take(&mut scene.store().effects().jobs);
    }
    assert!(matches!(&scene.ask([])[..], [Answer::Reply(reply)] if reply.tokens().count() == 140_001));
}

impl Scene {
    /// Sends a read that needs a long job on each of these connections of `client`. Returns the long jobs that `server` begins.
    fn long_reads(&mut self, (client, server): (usize, usize), from: ReadFrom, streams: &[u64]) -> Vec<Job> {
        self.cluster.nodes[server].holds_jobs = true;
        for stream in streams {
            let read = command(&["srandmember", "s", "-140000"]).into_body(0, false);
            self.cluster.ask_from(from, client, *stream, read);
        }
        self.long_jobs(server)
    }

    /// Runs a node's other jobs, and returns the long ones that it has begun.
    fn long_jobs(&mut self, node: usize) -> Vec<Job> {
        loop {
            self.cluster.run();
            let jobs = &mut self.cluster.nodes[node].store.effects().jobs;
            let others = Vec::from_iter(jobs.extract_if(.., |job| job.kind() != JobKind::Long));
            if others.is_empty() {
                return std::mem::take(jobs);
            }
            self.end_jobs(node, others);
        }
    }

    fn add_set(&mut self) {
        self.ask([command(&["sadd", "s", "m"]).into_body(0, true)]);
        self.cluster.tick(3);
    }
}

fn a_read_ends_wherever_it_is_served_when_its_caller_has_gone(scene: &mut Scene) {
    let (leader, follower) = (scene.leader, scene.followers()[0]);
    scene.add_set();
    for (client, server, from) in [
        (leader, leader, ReadFrom::Leader),
        (follower, leader, ReadFrom::Leader),
        (follower, follower, ReadFrom::Stale),
    ] {
        // Two of them wait for a thread.
        let jobs = scene.long_reads((client, server), from, &[1; 6]);
        for has_gone in [false, true] {
            let times = scene.cluster.times;
            (scene.cluster.nodes[client].store)
                .cancel_reads(times, |_| has_gone)
                .unwrap();
            let ended = ClientOutcome::NotApplied(Refusal::Delayed(Delay::Read));
            assert_eq!(scene.outcomes_at(client), vec![ended; 6 * usize::from(has_gone)]);
        }
        scene.end_jobs(server, jobs);
        assert_eq!(scene.long_jobs(server).len(), 0);
        assert_eq!(scene.cluster.nodes[server].store.counters().jobs, 0);
    }
}

fn a_read_ends_when_its_node_has_given_up_the_attempt(scene: &mut Scene) {
    let (leader, [client, next]) = (scene.leader, scene.followers());
    scene.add_set();
    let _endless = scene.long_reads((client, leader), ReadFrom::Leader, &[1]);
    scene.transfer(next);
    scene.cluster.tick(50);
    assert_eq!(scene.answers_at(client).len(), 1, "the new leader has answered");
    assert_eq!(scene.cluster.nodes[leader].store.counters().reads_cancelled, 1);

    let _endless = scene.long_reads((client, next), ReadFrom::Leader, &[1]);
    scene.cluster.cut(client);
    assert_eq!(scene.cluster.nodes[next].store.counters().reads_cancelled, 1);
}

fn a_long_read_preempts_a_connection_that_has_more_threads(scene: &mut Scene) {
    let at = (scene.leader, scene.leader);
    scene.add_set();
    let mut endless = scene.long_reads(at, ReadFrom::Leader, &[1; 6]);
    assert_eq!(endless.len(), 4);
    assert_eq!(scene.long_reads(at, ReadFrom::Leader, &[2]).len(), 0);
    // The youngest job finds its flag, and the other connection gets its thread.
    scene.end_jobs(at.1, endless.split_off(3));
    assert_eq!(scene.store().counters().reads_preempted, 1);
    let other = scene.long_jobs(at.1);
    scene.end_jobs(at.1, other);
    assert_eq!(scene.answers_at(at.0).len(), 1);
    scene.cluster.nodes[at.1].holds_jobs = false;
    scene.end_jobs(at.1, endless);
    assert_eq!(
        scene.answers_at(at.0).len(),
        6,
        "the preempted read is made again"
    );
}

fn long_reads_of_many_connections_get_time_slices(scene: &mut Scene) {
    let at = (scene.leader, scene.leader);
    scene.add_set();
    let mut jobs = scene.long_reads(at, ReadFrom::Leader, &[1, 2, 3, 4]);
    scene.long_reads(at, ReadFrom::Leader, &[5]);
    scene.cluster.tick(20);
    scene.end_jobs(at.1, jobs.split_off(3));
    assert_eq!(scene.store().counters().reads_preempted, 1);
    let fifth = scene.long_jobs(at.1);
    // The preempted read does not at once preempt another.
    scene.cluster.tick(5);
    jobs.extend(fifth);
    scene.end_jobs(at.1, jobs);
    assert_eq!(scene.answers_at(at.0).len(), 4);
    scene.cluster.nodes[at.1].holds_jobs = false;
    assert_eq!(scene.answers_at(at.0).len(), 1);
}

fn a_watch_begins_with_the_view_of_its_job(scene: &mut Scene) {
    for is_written in [false, true] {
        let jobs =
            scene.cold_read(command(&[kv::commands::Internal::Fingerprint.name(), "a"]).into_body(0, false));
        if is_written {
            assert_eq!(scene.ask([put("a", "1")]), [OK]);
        }
        scene.end_jobs(scene.leader, jobs);
        let mut exec = command(&["set", "a", "1"]);
        exec.is_transaction = true;
        exec.watched = vec![("a".into(), kv::watches::numbers(&scene.ask([])[0])[0])];
        let answers = scene.ask([exec.into_body(0, true)]);
        assert!(matches!(&answers[..], [Answer::Reply(reply)] if reply.is_nil() == is_written));
    }
}

fn nobody_overtakes_a_wait_that_a_job_tries_out(scene: &mut Scene) {
    let wait = |number| {
        let mut run = command(&["blpop", "l", "0"]);
        run.seed = number;
        ForwardBody::Read(Query::Wait(Box::new(Wait {
            database: 0,
            run,
            since_ms: number,
            session: None,
        })))
    };
    for (first, leaves) in [(1, false), (3, true)] {
        let leave = |seed| {
            ForwardBody::Read(Query::Leave {
                slot: kv::slot_of(b"l"),
                seed,
            })
        };
        scene.ask([
            command(&["del", "l"]).into_body(0, true),
            command(&["rpush", "l", "e"]).into_body(0, true),
        ]);
        let jobs = scene.while_cold(scene.leader, |scene| {
            scene.send(wait(first), None);
            if leaves {
                scene.send(wait(first + 1), None);
            }
        });
        if leaves {
            assert_eq!(scene.ask([leave(first)]), [NIL, OK]);
        } else {
            assert_eq!(scene.ask([wait(first + 1)]), []);
        }
        scene.end_jobs(scene.leader, jobs);
        assert_eq!(scene.ask([]), [OK], "one is woken for one element");
        scene.ask([leave(first + 1), leave(first)]);
    }
}

fn a_collection_that_is_deleted_during_a_search_is_swept(scene: &mut Scene) {
    for key in ["l", "m"] {
        let words = [&["rpush", key][..], &["element"; 2000]].concat();
        scene.ask([command(&words).into_body(0, true)]);
    }
    scene.cluster.tick(10);
    scene.ask([command(&["del", "l"]).into_body(0, true)]);
    let jobs = scene.while_cold(scene.leader, |scene| scene.cluster.tick(1));
    scene.ask([command(&["del", "m"]).into_body(0, true)]);
    scene.end_jobs(scene.leader, jobs);
    let elements = |scene: &Scene| scene.cluster.nodes[scene.leader].keys(b"e").len();
    assert!(elements(scene) > 0);
    scene.cluster.tick(40);
    assert_eq!(elements(scene), 0);
}

fn a_new_leader_parks_requests_until_a_job_has_read_what_is_prepared(scene: &mut Scene) {
    scene.prepare_a(1);
    scene.cluster.tick(3);
    let next = scene.followers()[0];
    let jobs = scene.while_cold(next, |scene| scene.transfer(next));
    assert_eq!(scene.ask([get("a"), get("b")]), []);
    scene.end_jobs(next, jobs);
    assert_eq!(scene.ask([]), [value("2")]);
    assert_eq!(scene.ask([commit(1)]), [OK, value("10")]);
}

fn a_cold_swap_breaks_only_the_watches_of_keys_that_it_brings(scene: &mut Scene) {
    scene.ask([command(&["set", "there", "1"]).into_body(2, true)]);
    scene.cluster.nodes[scene.leader].disk.set_cold(1, 0);
    for key in ["there", "nowhere"] {
        let marks =
            scene.ask([command(&[kv::commands::Internal::Fingerprint.name(), key]).into_body(1, false)]);
        // The second one hides the first from the fingerprint.
        for _ in 0..2 {
            scene.ask([command(&["swapdb", "1", "2"]).into_body(1, true)]);
        }
        let mut exec = command(&["set", key, "1"]);
        exec.is_transaction = true;
        exec.watched = vec![(key.into(), kv::watches::numbers(&marks[0])[0])];
        let answers = scene.ask([exec.into_body(1, true)]);
        assert!(matches!(&answers[..], [Answer::Reply(reply)] if reply.is_nil() == (key == "there")));
    }
}

/// Runs the arguments of a script as a command.
pub(super) struct Caller;

impl Runner for Caller {
    fn compile(&mut self, _: &[u8], _: &[u8]) -> Result<(), Vec<u8>> {
        Ok(())
    }

    fn describe(&mut self, _: &[u8]) -> Result<Library, Vec<u8>> {
        unreachable!()
    }

    fn run(&mut self, call: &ScriptCall<'_>, _: &[u8], shard: &mut Shard<'_, '_>) -> Result<Reply, Vec<u8>> {
        Ok(shard.call(call.args.to_vec()).unwrap())
    }

    fn has_time(&self) -> bool {
        true
    }
}

/// A script for [`Caller`]. The command's first argument is its key.
pub(super) fn script(words: &[&str]) -> Run {
    let args = Vec::from_iter(words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())));
    let call = ScriptCall {
        caller: &"".into(),
        source: Some(&"call".into()),
        mode: ScriptMode::Run,
        digest: &"0".repeat(40).into(),
        function: None,
        keys: &args[1..2],
        args: &args,
    };
    Run {
        keys: call.keys.to_vec(),
        commands: vec![call.command()],
        ..command(&["", ""])
    }
}

fn a_large_entry_of_a_round_is_proposed_only_for_its_own_script(scene: &mut Scene) {
    let set = |key: &str, text: &str| script(&["set", key, text]).into_body(0, true);
    let large = "v".repeat(70_000);
    for (timeout_ms, a, b) in [
        (200, "first", value("2")),
        (60_000, "second", Answer::Bulk(large.clone().into())),
    ] {
        scene.send(set("a", a), None);
        (scene.timeout_ms, scene.limit_ms) = (timeout_ms, Some(timeout_ms));
        scene.send(set("b", &large), None);
        (scene.timeout_ms, scene.limit_ms) = (60_000, None);
        scene.cluster.run();
        let result = Round::from(scene.store().effects().tasks.remove(0)).run(&mut Caller);
        scene.cluster.tick(10);
        let times = scene.cluster.times;
        scene.store().round_ended(times, result).unwrap();
        assert_eq!(scene.outcomes_at(scene.leader).len(), 2);
        assert!(scene.ask([get("a"), get("b")]) == [value(a), b]);
    }
}
