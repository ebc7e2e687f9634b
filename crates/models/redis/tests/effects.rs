//! A script whose writes just fit into a log entry with the old encodings of large keys also fits with the new ones,
//! and applying its entry produces the same rows.

use bytes::Bytes;
use quorate_model_redis::scripts::{self, Runner, ScriptCall, Setting, Shard};
use quorate_model_redis::{KeyEvents, Space, Spaces, Txn};
use quorate_proto::{Answer, ForwardBody, Library, Op, Ran, Reply, Run, Token};
use quorate_random::Rng;

use crate::model::{MapView, SPACE};
use crate::redis::line;
use crate::scripts::call_with;

const LIMIT: usize = 64 << 20;
const SPACES: Spaces = Spaces {
    data: SPACE,
    sessions: Space(0),
    only: None,
};

/// Whatever its text is, a script calls these commands.
struct Calls(Vec<Vec<Bytes>>);

impl Runner for Calls {
    fn compile(&mut self, _digest: &[u8], _source: &[u8]) -> Result<(), Vec<u8>> {
        Ok(())
    }

    fn run(&mut self, _: &ScriptCall<'_>, _: &[u8], shard: &mut Shard<'_, '_>) -> Result<Reply, Vec<u8>> {
        for args in self.0.drain(..) {
            assert!(!has_error(&shard.call(args).ok_or("cut off")?));
        }
        Ok(Reply::of(|reply| reply.ok()))
    }

    fn describe(&mut self, _code: &[u8]) -> Result<Library, Vec<u8>> {
        unreachable!()
    }

    fn has_time(&self) -> bool {
        true
    }
}

fn has_error(reply: &Reply) -> bool {
    reply.tokens().any(|token| matches!(token, Token::Error(_)))
}

fn run_of(commands: Vec<Vec<Bytes>>) -> Run {
    Run {
        keys: Vec::new(),
        commands,
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    }
}

#[derive(Clone)]
struct Subject {
    view: MapView,
    database: u8,
}

impl Subject {
    fn new(database: u8, is_new: bool, lines: &str) -> Self {
        let mut view = MapView::default();
        if is_new {
            view.run(1, &Op::BeginPacking);
        }
        let mut subject = Self { view, database };
        subject.run(lines);
        subject
    }

    /// Runs commands that are divided by `;`, without a script.
    fn run(&mut self, lines: &str) -> Reply {
        let body = run_of(lines.split(';').map(line).collect()).into_body(self.database, true);
        let ForwardBody::Write(op) = body else {
            panic!("no write")
        };
        match self.view.run(1, &op) {
            Answer::Reply(reply) if !has_error(&reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    /// The effects of a script that runs them, and then sets a string of so many bytes.
    fn script(&self, lines: &str, ballast: usize) -> Ran {
        let call = call_with(&[]);
        let setting = Setting {
            budget: quorate_model_redis::Budget::UNLIMITED,
            temporaries: None,
            counts: &Default::default(),
            adds_data: &Default::default(),
            is_out_of_space: false,
            awaited: None,
            spaces: SPACES,
            time: 1u64.into(),
            key_events: KeyEvents::default(),
            cluster_version: quorate_proto::CLUSTER_VERSION_MIN,
            receivers: &|_, _| 0,
        };
        let set = vec!["set".into(), "ballast".into(), vec![0; ballast].into()];
        let mut calls = Calls(lines.split(';').map(line).chain([set]).collect());
        let (txn, run) = (Txn::new(&self.view), run_of(vec![call.command()]));
        scripts::run(
            &txn,
            setting,
            (self.database, 0, &Default::default()),
            &run,
            &mut calls,
        )
        .unwrap()
        .unwrap()
    }

    fn apply(&mut self, ran: &Ran) {
        let mut txn = Txn::new(&self.view);
        scripts::apply(&mut txn, SPACES, ran).unwrap();
        let batch = txn.into_batch();
        self.view.write(batch);
    }

    fn elements(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.view.pairs.iter().filter(|(row, _)| b"eE".contains(&row[0]))
    }
}

/// The size of a script's writes, as the limit of older releases counts it.
fn bytes_of(ran: &Ran) -> usize {
    let rows = ran
        .changes
        .iter()
        .map(|(row, value)| 20 + row.len() + value.as_ref().map_or(0, Bytes::len));
    rows.sum::<usize>() + ran.reply.as_bytes().len()
}

/// A pattern for each number, which takes the place of `#`.
fn each(numbers: impl Iterator<Item = usize>, pattern: &str) -> String {
    numbers
        .map(|number| pattern.replace('#', &number.to_string()))
        .collect()
}

/// Returns the bytes of the script's effects in the old and in the new forms.
#[track_caller]
fn assert_still_fits(setup: &str, script: &str, read: &str) -> [usize; 2] {
    let [mut old, mut new] = [false, true].map(|is_new| Subject::new(0, is_new, setup));
    let sizes = [&old, &new].map(|subject| bytes_of(&subject.script(script, 0)));
    let room = LIMIT - sizes[0];
    for subject in [&mut old, &mut new] {
        let ran = subject.script(script, room);
        assert!(!has_error(&ran.reply), "{:?}", ran.reply);
        subject.apply(&ran);
    }
    assert!(old.run(read) == new.run(read));
    sizes
}

#[test]
fn scattered_changes_of_a_sorted_set_take_about_what_they_took() {
    for padding in [0, 110] {
        let member = "m".repeat(padding);
        // Its leaves are full, so each new member splits one.
        let setup = format!("zadd k{}", each(0..8000, &format!(" # {member}#")));
        for change in ["zadd k #.5 $#new", "zrem k $#", "zincrby k 1234 $#"] {
            let script = each(
                (0..8000).step_by(80),
                &format!(";{}", change.replace('$', &member)),
            );
            let [old, new] = assert_still_fits(&setup, &script[1..], "zrange k 0 -1 withscores");
            assert!(
                new < old * 7 / 4,
                "{change}, {padding}: {new} bytes instead of {old}"
            );
        }
    }
}

#[test]
fn chunks_that_are_changed_or_removed_still_fit() {
    let bits = each(1..80, ";setbit k #00000 1");
    assert_still_fits("setbit k 8000000 1", &bits[1..], "bitcount k");
    let strings = each(0..20, ";setbit k# 8000000 1");
    assert_still_fits(&strings[1..], &each(0..20, ";del k#")[1..], "exists k7");
    let temporary = ["setrange t 1064959 x;del t"; 100].join(";");
    assert_still_fits("set k 1", &temporary, "exists t");
}

#[test]
fn removals_that_renew_members_still_fit() {
    for value_bytes in [1000, 40_000] {
        let setup = format!(
            "hset k{}{}",
            each(0..3000, " # v"),
            each(0..200, &format!(" large# {}", "v".repeat(value_bytes)))
        );
        let [_, new] = assert_still_fits(&setup, &format!("hdel k{}", each(0..3000, " #")), "hgetall k");
        assert!(new < 5 << 20, "{new}");
    }
}

#[test]
fn what_a_script_writes_itself_is_still_limited() {
    let ran = Subject::new(0, true, "set k 1").script("setrange k 1000 x", LIMIT);
    assert!(has_error(&ran.reply) && ran.changes.is_empty());
}

#[test]
fn patches_make_the_pages_that_commands_make() {
    for database in [0, 1] {
        let mut rng = Rng::new(database.into());
        let mut plain = Subject::new(database, true, &format!("zadd k{}", each(0..4000, " # #")));
        let mut scripted = plain.clone();
        for _ in 0..10 {
            let command = |_| match (rng.below(12), rng.below(4000)) {
                (0, at) => format!("zremrangebyscore k {at} {}", at + 25),
                (1..4, at) => format!("zincrby k 100 {at}"),
                (_, at) => format!(
                    "zadd k {} {}{at}",
                    at / 40 * 40,
                    "p".repeat(*rng.pick(&[0, 50, 130, 1300]))
                ),
            };
            let lines = Vec::from_iter((0..200).map(command)).join(";");
            plain.run(&lines);
            let ran = scripted.script(&lines, 0);
            let elsewhere = scripts::apply(&mut Txn::new(&MapView::default()), SPACES, &ran);
            assert!(elsewhere.is_err(), "a patch needs the old pages");
            scripted.apply(&ran);
            assert!(plain.elements().eq(scripted.elements()));
        }
    }
}
