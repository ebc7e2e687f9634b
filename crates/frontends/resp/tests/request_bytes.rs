//! Pins the requests that a connection makes of each kind of command: their targets, modes, sessions, bytes and
//! fingerprints. Nodes of the previous release must understand them, and a write that a client retries on such a node must be
//! recognized. So a line of `golden/requests.txt` changes only if its command gets another reply, or is served by other
//! reads that this release knows too. New lines may be added.
//!
//! A line has three digests, for database 0, a shared database and a dedicated one. Each covers all client modes.
//! Then come the commands, and their targets in database 0 through a proxy, where `*` is the
//! coordinator. To see what has changed, set `QUORATE_TRANSCRIPT` to a file in both builds, and compare the files.

use std::fmt::Write as _;

use quorate_model_redis::scripts::gathered;
use quorate_model_redis::{cross_shard, sessions};
use quorate_proto::{
    Answer, COORDINATOR_SLOT, CoordinatorReason, Epoch, ForwardBody, Op, PeerMessage, Query, Reply, Request,
    Run, Unsplittable, Work,
};
use quorate_resp::PipelineOrder;
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, ClientRequest, Refusal, ShardRoute, Target};
use siphasher::sip::SipHasher13;

use crate::client_support::{FakeStore, Harness, view};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/requests.txt");
/// The cluster version of release 0.1.5.
const VERSION: u16 = 19;
const DEDICATED: u8 = 2;

/// How the client has set up its connection.
const MODES: [&str; 4] = ["proxy", "cluster", "direct", "single"];

#[derive(Clone, Copy, Debug)]
struct Setup {
    database: u8,
    mode: &'static str,
    has_dedicated_shard: bool,
}

/// The setups of a database. The last is a proxy without dedicated shards.
fn setups(database: u8) -> Vec<Setup> {
    let mut all = Vec::new();
    // Cluster clients cannot select a database.
    let modes = MODES.into_iter().rev();
    for mode in modes.filter(|mode| database == 0 || !matches!(*mode, "cluster" | "direct")) {
        for has_dedicated_shard in [true, false] {
            if database != DEDICATED || has_dedicated_shard {
                all.push(Setup {
                    database,
                    mode,
                    has_dedicated_shard,
                });
            }
        }
    }
    all
}

fn connect(setup: Setup) -> (Harness, FakeStore) {
    let mut node = Harness::new(view(&[0, 8192]), 1);
    node.view.cluster_version = VERSION;
    // The order of that release.
    node.view.config.pipeline_order = PipelineOrder::Work;
    for route in &mut node.view.routes {
        route.leader = Some(node.view.store);
    }
    if setup.has_dedicated_shard {
        node.view.regions.push(ShardRoute {
            shard: ShardId(9),
            span: Unsplittable::Database(DEDICATED).span(),
            ..node.view.routes[0].clone()
        });
    }
    let mut store = FakeStore::new(node.view.routes.clone());
    // A connection sends few reads at once until it has seen that their replies are short.
    for _ in 0..16 {
        node.ask(&mut store, "GET a");
    }
    assert_eq!(
        node.ask(&mut store, &format!("QUORATE MODE {}", setup.mode)),
        "+OK\r\n"
    );
    let shown = node.session.numbering().shown(setup.database);
    node.ask(&mut store, &format!("SELECT {shown}"));
    (node, store)
}

fn commands_of(body: &ForwardBody) -> Option<&Run> {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            match &request.work {
                Work::Run { run, .. } => Some(run),
                _ => None,
            }
        }
        ForwardBody::Write(op) => op.commands().map(|(_, run)| run),
        ForwardBody::Read(Query::Run(run)) => Some(run),
        ForwardBody::Read(Query::RunIn(run_in)) => Some(&run_in.run),
        _ => None,
    }
}

/// An outcome that lets the command go on. A shard returns whatever has the argument `leaves`, and validations fail.
fn outcome_of(request: &ClientRequest, store: &mut FakeStore) -> ClientOutcome {
    let Some(run) = commands_of(&request.body) else {
        return ClientOutcome::Done(match &request.body {
            ForwardBody::Read(Query::OptimisticRead(_)) => store.answer(request, 0),
            ForwardBody::Read(Query::ValidateRead(_)) => Answer::Nil,
            ForwardBody::Read(Query::Scan { .. } | Query::ScanIn(_) | Query::Listing { .. }) => {
                Answer::Page {
                    next: None,
                    keys: Vec::new(),
                    count: 0,
                }
            }
            ForwardBody::Write(Op::Settle { .. } | Op::SettleAt(_)) => Answer::NeverRuns,
            _ => Answer::Ok,
        });
    };
    if request.target != Target::Slot(COORDINATOR_SLOT)
        && run.commands.iter().flatten().any(|word| word == "leaves")
    {
        return ClientOutcome::NotApplied(Refusal::NeedsCoordinator(CoordinatorReason::UndeclaredData));
    }
    let first = run.commands.first().map_or(&[][..], Vec::as_slice);
    let name = first.first().map_or(&[][..], |name| name);
    ClientOutcome::Done(Answer::Reply(Reply::of(|reply| match name {
        b"fingerprint of" => run.commands.iter().for_each(|_| reply.bulk(&[7; 16])),
        b"find script" if first[1].starts_with(b"aaaa") => reply.bulk(b"return 1"),
        b"find script" => reply.nil(),
        b"find functions" => {
            reply.array(2 * first.len() - 2);
            (2..2 * first.len()).for_each(|_| reply.bulk(b"code"));
        }
        b"begin step" => {
            reply.array(1 + gathered::steps(run).count());
            reply.array(0);
            gathered::steps(run).for_each(|_| reply.ok());
        }
        _ if run.is_transaction => {
            reply.array(run.commands.len());
            run.commands.iter().for_each(|_| reply.ok());
        }
        _ => reply.ok(),
    })))
}

fn describe(request: &ClientRequest) -> String {
    let ClientRequest {
        stream,
        target,
        session,
        mode,
        read_from,
        timeout_ms,
        ..
    } = *request;
    let fingerprint = match &request.body {
        ForwardBody::Write(Op::CrossShard(request)) => {
            cross_shard::only_write(&request.work).map(|(_, hash)| hash)
        }
        ForwardBody::Write(op) => Some(sessions::fingerprint(op)),
        _ => None,
    };
    let mut bytes = Vec::new();
    let forwarded = Request {
        id: 0,
        shard: ShardId(0),
        epoch: Epoch {
            conf_ver: 0,
            version: 0,
        },
        timeout_ms,
        in_order: false,
        sender: None,
        session,
        body: request.body.clone(),
    };
    PeerMessage::Request(forwarded).encode(&mut bytes);
    format!(
        "{stream} {target:?} {mode:?} {read_from:?} {fingerprint:x?} {}",
        bytes.escape_ascii()
    )
}

/// Runs commands, of which `;` separates pipelined ones, and `/` those that wait for the earlier replies. `$once` stands
/// for a session. Returns all requests and the kinds of the replies, and a summary of the targets.
fn run(setup: Setup, commands: &str) -> (String, String) {
    let (mut node, mut store) = connect(setup);
    let opened = node.ask(&mut store, "ONCE OPEN");
    let commands = commands
        .replace("$once", opened.lines().nth(1).unwrap_or("none"))
        .replace("$known", &"a".repeat(40))
        .replace("$unknown", &"b".repeat(40));
    let (mut transcript, mut waves) = (String::new(), Vec::new());
    for pipeline in commands.split(" / ") {
        node.line(&pipeline.replace("; ", "\r\n"));
        while let requests @ [_, ..] = &node.take()[..] {
            assert!(waves.len() < 100, "{commands} does not end in {setup:?}");
            let mut targets = Vec::new();
            for request in requests {
                writeln!(transcript, "  {} {}", waves.len(), describe(request)).unwrap();
                targets.push(match request.target {
                    Target::Slot(COORDINATOR_SLOT) => "*".to_owned(),
                    Target::Slot(slot) => slot.to_string(),
                    _ => "shard".to_owned(),
                });
                node.complete(request, outcome_of(request, &mut store));
            }
            waves.push(targets.join("+"));
        }
        // The text after an error's code may change.
        let output = node.output();
        let kinds = output
            .lines()
            .filter(|line| line.starts_with(['-', '>', '*', '_']));
        let kinds = Vec::from_iter(kinds.filter_map(|line| line.split(' ').next()));
        writeln!(transcript, "  {kinds:?}").unwrap();
    }
    (transcript, waves.join(" "))
}

#[test]
fn requests_keep_their_bytes_and_fingerprints() {
    let golden = std::fs::read_to_string(GOLDEN).unwrap();
    let (mut found, mut transcripts) = (String::new(), String::new());
    for line in golden.lines() {
        let Some(commands) = line.split(" | ").nth(1) else {
            writeln!(found, "{line}").unwrap();
            continue;
        };
        let mut summary = String::new();
        for database in [0, 1, DEDICATED] {
            let start = transcripts.len();
            for setup in setups(database) {
                let (transcript, targets) = run(setup, commands);
                write!(transcripts, "{commands} {setup:?}\n{transcript}").unwrap();
                if database == 0 {
                    summary = targets;
                }
            }
            write!(
                found,
                "{:08x} ",
                SipHasher13::new().hash(&transcripts.as_bytes()[start..]) as u32
            )
            .unwrap();
        }
        writeln!(found, "| {commands} | [{summary}]").unwrap();
    }
    if let Some(path) = std::env::var_os("QUORATE_TRANSCRIPT") {
        std::fs::write(path, transcripts).unwrap();
    }
    if std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write") {
        return std::fs::write(GOLDEN, found).unwrap();
    }
    let changed = Vec::from_iter(
        found
            .lines()
            .zip(golden.lines())
            .filter(|(found, pinned)| found != pinned),
    );
    assert!(changed.is_empty(), "requests have changed: {changed:#?}");
}
