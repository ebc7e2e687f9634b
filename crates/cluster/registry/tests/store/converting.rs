//! Converting a key to a newer storage encoding rewrites its rows, but must not count as a change for WATCH.
//! A real write just before or after it must (V1 in `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Op, Ran, Reply, Run};
use quorate_storage::engine::{ModelDisk, ModelEngine};

use super::scene::*;

scenes! {
    a_conversion_under_way_breaks_no_watch
    a_write_just_before_a_conversion_breaks_a_watch
    a_write_just_behind_a_conversion_breaks_a_watch
}

/// Stores under the key `a` the value that the command `line` creates, in the old encoding.
fn put_old(scene: &mut Scene, line: &str) {
    let run = Run {
        commands: vec![line.split(' ').map(|word| word.to_owned().into()).collect()],
        ..command(&["", "a"])
    };
    let (engine, space) = (ModelEngine::open(&ModelDisk::new()).unwrap(), kv::Space(0));
    let mut txn = kv::Txn::new(&engine);
    kv::apply(
        &mut txn,
        space,
        1,
        &mut kv::Generations::new(space),
        &Op::Run(run.into()),
    )
    .unwrap();
    let rows = txn.into_batch().changes.into_iter();
    let changes =
        Vec::from_iter(rows.map(|(row, value)| (Bytes::from([&row[..1], &row[5..]].concat()), value)));
    let (_, value) = changes.iter().rfind(|(name, _)| *name == row("a")).unwrap();
    assert!(kv::encodings::is_old(
        &kv::Stored::decode(value.as_ref().unwrap()).unwrap(),
        kv::EncodingLevel::Indexed
    ));
    let ran = Ran {
        changes,
        ..kv::scripts::nothing(kv::slot_of(b"a"), b"")
    };
    scene.ask([ForwardBody::Write(Op::Ran(Box::new(ran)))]);
}

fn convert() -> ForwardBody {
    ForwardBody::Write(Op::Convert {
        database: 0,
        key: "a".into(),
    })
}

fn persist() -> ForwardBody {
    ForwardBody::Write(Op::Persist { key: "a".into() })
}

/// Whether a watch of `a` outlasts writes that are proposed before it, and applied together behind it.
fn watch_outlasts<const N: usize>(scene: &mut Scene, writes: [ForwardBody; N]) -> bool {
    scene.stall(true);
    assert_eq!(scene.ask(writes), []);
    let mut marks =
        scene.ask([command(&[kv::commands::Internal::Fingerprint.name(), "a"]).into_body(0, false)]);
    marks.extend(scene.after(READ_WAIT_TICKS));
    scene.stall(false);
    assert_eq!(scene.after(2).len(), N);
    let exec = Run {
        watched: vec![("a".into(), kv::watches::numbers(&marks[0])[0])],
        is_transaction: true,
        ..command(&["del", "a"])
    };
    scene.ask([exec.into_body(0, true)])[0] != Answer::Reply(Reply::of(|reply| reply.nil_array()))
}

fn a_conversion_under_way_breaks_no_watch(scene: &mut Scene) {
    let fields = Vec::from_iter((0..1500).map(|nth| format!("{nth} v"))).join(" ");
    for line in [
        &format!("hsetex a pxat 9000000000000 fields 1500 {fields}"),
        "setrange a 70000 x",
    ] {
        put_old(scene, line);
        assert!(watch_outlasts(scene, [convert(), convert()]), "{}", &line[..8]);
    }
}

fn a_write_just_before_a_conversion_breaks_a_watch(scene: &mut Scene) {
    put_old(scene, "setrange a 70000 x");
    assert!(!watch_outlasts(
        scene,
        [expire("a", 900_000), persist(), convert()]
    ));
}

fn a_write_just_behind_a_conversion_breaks_a_watch(scene: &mut Scene) {
    put_old(scene, "setrange a 70000 x");
    assert!(!watch_outlasts(
        scene,
        [convert(), expire("a", 900_000), persist(), convert()]
    ));
}
