//! What an archiver, which takes a continuous backup, reads of a shard (Y5), and the log that is kept for it
//! (Y6). It reads a *base*, the shard's whole state, and then the log entries that follow.
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, ArchiveAnswer, ArchiveProgress, ArchiveQuery, BackupStep, Copies, ForwardBody, LogPage,
    PeerMessage, Query, decode_archive_answer, decode_pairs,
};
use quorate_raft::{Index, Term};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, ClientRequest, FIRST, Input, ReadFrom, RequestId, RouteMode, Target};

use super::scene::{NIL, Named, OK, SHARD, Scene, put, scenes, split};

scenes! {
    an_archiver_reads_only_applied_entries
    a_position_of_another_history_is_refused
    a_leader_that_is_cut_off_gives_no_entries
    any_replica_gives_its_entries_if_it_is_named
    the_controller_is_not_archived
    a_base_outlasts_writes_and_a_split
    a_new_leader_has_the_entries_that_the_archive_lacks
    only_bytes_limit_the_log_that_an_archive_holds
    archived_entries_are_let_go
    an_archiver_does_not_keep_a_shard_awake
}

fn log((index, term): (Index, Term)) -> ForwardBody {
    ForwardBody::Read(Query::Archive(ArchiveQuery::Log { index, term }))
}

fn base(step: BackupStep) -> ForwardBody {
    ForwardBody::Read(Query::Archive(ArchiveQuery::Base(step)))
}

fn decoded(answers: &[Answer]) -> ArchiveAnswer {
    let [Answer::Bulk(bytes)] = answers else {
        panic!("{answers:?}")
    };
    decode_archive_answer(bytes).unwrap()
}

fn page_after(scene: &mut Scene, position: (Index, Term)) -> LogPage {
    match decoded(&scene.ask([log(position)])) {
        ArchiveAnswer::Log(page) => *page,
        other => panic!("{other:?}"),
    }
}

/// The last entry of a new scene.
fn position(scene: &mut Scene) -> (Index, Term) {
    let last = page_after(scene, FIRST).entries.pop().unwrap();
    (last.index, last.term)
}

/// Tells all stores, as the controller's leader would, that the archive has reached the present.
fn report_archived(scene: &mut Scene) {
    let archive = Some(ArchiveProgress {
        time_ms: scene.cluster.times.wall_ms,
        is_restorable: true,
    });
    let copies = Copies {
        archive,
        backup_ms: None,
    };
    for node in 0..3 {
        (1..=3).for_each(|from| scene.cluster.peer(node, from, PeerMessage::Copies(copies)));
        assert_eq!(scene.cluster.nodes[node].store.copies(), copies);
    }
}

fn write(scene: &mut Scene, entries: usize) {
    for _ in 0..entries {
        assert_eq!(scene.ask([put("a", &"x".repeat(600))]), [OK]);
        scene.cluster.tick(1);
    }
}

fn longest_log(scene: &Scene) -> u64 {
    let ranges = scene
        .cluster
        .nodes
        .iter()
        .map(|node| node.store.log_range(SHARD).unwrap());
    ranges.map(|(base, last)| last.0 - base.0).max().unwrap()
}

fn an_archiver_reads_only_applied_entries(scene: &mut Scene) {
    let before = position(scene);
    scene.stall(true);
    assert_eq!(scene.ask([put("a", "new")]), []);
    let page = page_after(scene, before);
    assert_eq!((page.entries, page.applied), (Vec::new(), before.0));
    scene.stall(false);
    assert_eq!(scene.ask([]), [OK]);
    let page = page_after(scene, before);
    assert_eq!((page.entries.len(), page.applied), (1, before.0.next()));
}

fn a_position_of_another_history_is_refused(scene: &mut Scene) {
    let (index, term) = position(scene);
    for other in [
        (index, Term(term.0 + 1)),
        (index.next(), term),
        (Index(u64::MAX), term),
        (Index(0), Term(0)),
    ] {
        assert_eq!(scene.ask([log(other)]), [NIL], "{other:?}");
    }
}

fn a_leader_that_is_cut_off_gives_no_entries(scene: &mut Scene) {
    scene.cluster.cut(scene.leader);
    // Its lease has ended, and it has not noticed yet that it is alone.
    scene.cluster.times.mono_us += 1_000_000;
    assert_eq!(scene.ask([log(FIRST)]), []);
}

fn any_replica_gives_its_entries_if_it_is_named(scene: &mut Scene) {
    let ((index, term), wanted) = (FIRST, page_after(scene, FIRST));
    scene.cluster.tick(4);
    let [asked, behind] = scene.followers();
    scene.cluster.nodes[behind].log_stalls = true;
    assert_eq!(scene.ask([put("a", "new")]), [OK]);
    for (through, node) in [(asked, asked), (asked, scene.leader), (scene.leader, behind)] {
        let store = scene.cluster.nodes[node].store.id();
        let query = Query::Archive(ArchiveQuery::KeptLog {
            store,
            shard: SHARD,
            index,
            term,
        });
        scene.cluster.ask(through, 1, ForwardBody::Read(query));
        let ArchiveAnswer::Log(page) = decoded(&scene.answers_at(through)) else {
            panic!("no page")
        };
        assert!(page.entries.starts_with(&wanted.entries));
        assert!(node != behind || page.applied == wanted.applied);
    }
}

fn the_controller_is_not_archived(scene: &mut Scene) {
    let kept = ForwardBody::Read(Query::Archive(ArchiveQuery::KeptLog {
        store: scene.cluster.nodes[scene.leader].store.id(),
        shard: CONTROLLER,
        index: FIRST.0,
        term: FIRST.1,
    }));
    for (id, body) in [(1, log(FIRST)), (2, base(BackupStep::Open)), (3, kept)] {
        scene.input(Input::Client(ClientRequest {
            id: RequestId(id),
            stream: id,
            target: Target::Shard(CONTROLLER),
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: 1_000,
            limit_ms: None,
            client: None,
        }));
        assert_eq!(scene.outcomes_at(scene.leader), [ClientOutcome::Done(NIL)]);
    }
}

fn a_base_outlasts_writes_and_a_split(scene: &mut Scene) {
    let before = position(scene);
    let ArchiveAnswer::Opened { view, base: opened } = decoded(&scene.ask([base(BackupStep::Open)])) else {
        panic!("no view")
    };
    assert_eq!((opened.meta.index, opened.meta.term), before);
    assert_eq!(scene.ask([put("a", "new")]), [OK]);
    assert_eq!(scene.ask([split()]), [OK]);
    let mut values = Vec::new();
    for page in 0.. {
        match &scene.ask([base(BackupStep::Page { view, page })])[..] {
            [Answer::Bulk(pairs)] => values.extend(decode_pairs(pairs.clone()).map(|pair| pair.unwrap().1)),
            last => {
                assert_eq!(last, [OK]);
                break;
            }
        }
    }
    let has = |value: &[u8]| values.iter().any(|stored| stored.ends_with(value));
    assert_eq!([b"1".as_slice(), b"2", b"new"].map(has), [true, true, false]);
    let page = page_after(scene, before);
    assert_eq!((page.entries.len(), page.span.slots()), (2, 0..8192));
}

/// Without an archive the scene's logs keep 10 entries.
fn a_new_leader_has_the_entries_that_the_archive_lacks(scene: &mut Scene) {
    let before = position(scene);
    report_archived(scene);
    write(scene, 14);
    scene.transfer(scene.followers()[0]);
    scene.cluster.tick(10);
    assert_eq!(page_after(scene, before).entries.len(), 15);
}

fn only_bytes_limit_the_log_that_an_archive_holds(scene: &mut Scene) {
    let before = position(scene);
    report_archived(scene);
    write(scene, 60);
    assert_eq!(page_after(scene, before).entries.len(), 60);
}

fn archived_entries_are_let_go(scene: &mut Scene) {
    report_archived(scene);
    write(scene, 16);
    scene.cluster.tick(120);
    assert!(longest_log(scene) >= 16);
    report_archived(scene);
    scene.cluster.tick(10);
    assert!(longest_log(scene) <= 10);
}

fn an_archiver_does_not_keep_a_shard_awake(scene: &mut Scene) {
    let last = position(scene);
    for _ in 0..30 {
        assert_eq!(page_after(scene, last).applied, last.0);
        scene.cluster.tick(10);
    }
    let times = scene.cluster.times;
    for node in &scene.cluster.nodes {
        let status = node.store.status(times);
        assert!(
            status
                .iter()
                .any(|replica| replica.shard == SHARD && replica.asleep)
        );
        assert_eq!(node.store.counters().wakes, 0);
    }
}
