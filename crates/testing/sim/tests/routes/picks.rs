//! Tests commands that pick at random, such as SRANDMEMBER and RANDOMKEY. Their replies cannot be compared between
//! *routes* (shapes and uses of a simulated cluster), as those of other commands are. Instead the picks must be evenly
//! spread on every route.

use quorate_sim::SECOND;
use quorate_testing::uniform::assert_uniform;

use super::Checked;
use super::cluster::{ADMIN, Cluster};
use super::commands::{Words, words};
use super::operator::{Change, shards};
use super::program::CLIENTS;
use super::route::{PLAINEST, ROUTES};

/// How often each client sends a command in a row.
const RUN: usize = 30;

/// The ways to send a run of commands.
#[derive(Clone, Copy, Debug)]
enum Form {
    Pipeline,
    Transaction,
    ScriptEach,
    OneScript,
}

impl Form {
    fn lines(self, commands: Vec<String>) -> Vec<Words> {
        let script = |commands: &[String]| {
            let call = |text: &String| format!("redis.call('{}')", text.replace(' ', "','"));
            let calls = Vec::from_iter(commands.iter().map(call));
            words(&format!("eval return{{{}}} 0", calls.join(",")))
        };
        let bare = commands.iter().map(|text| words(text));
        match self {
            Self::Pipeline => bare.collect(),
            Self::Transaction => [words("multi")]
                .into_iter()
                .chain(bare)
                .chain([words("exec")])
                .collect(),
            Self::ScriptEach => commands.chunks(1).map(script).collect(),
            Self::OneScript => vec![script(&commands)],
        }
    }
}

#[test]
fn every_route_picks_evenly() {
    for route in ROUTES.into_iter().chain([PLAINEST]) {
        let mut cluster = Cluster::start(route, 1).unwrap();
        check_database(&mut cluster, 0).unwrap();
        if route.changes.contains(&Change::MoveDatabase) {
            let before = shards(&cluster.world, 0).len();
            cluster
                .ask(ADMIN, 0, vec![words("quorate split database 1")])
                .unwrap();
            cluster.pass(SECOND).unwrap();
            assert!(
                shards(&cluster.world, 0).len() > before,
                "the database has a shard"
            );
        }
        check_database(&mut cluster, 1).unwrap();
    }
}

/// A transaction lists the keys of a small database. In a large one it goes by the counts of slots, and by its own writes.
#[test]
fn a_transaction_picks_evenly_among_many_keys() {
    let route = ROUTES.into_iter().find(|route| route.name == "one-node").unwrap();
    let mut cluster = Cluster::start(route, 1).unwrap();
    // Picks are counted by group, each of 1,500 keys.
    let fill = |group: &str| {
        let pairs = String::from_iter((0..1500).map(|number| format!(" {group}:{number} v")));
        format!("mset{pairs}")
    };
    let groups = ["spread", "{a}", "{b}", "{own}"].map(str::to_owned);
    let stored = groups[..3].iter().map(|group| fill(group)).collect();
    cluster.ask(ADMIN, 0, Form::Pipeline.lines(stored)).unwrap();
    for (writes, groups) in [(None, &groups[..3]), (Some(fill("{own}")), &groups[..])] {
        let commands = writes.into_iter().chain(vec!["randomkey".to_owned(); 100]);
        let replies = cluster
            .ask(ADMIN, 0, Form::Transaction.lines(commands.collect()))
            .unwrap();
        let keys = replies.last().unwrap().texts();
        let picks = Vec::from_iter(
            keys.iter()
                .filter_map(|key| Some(key.split_once(':')?.0.to_owned())),
        );
        assert_eq!(picks.len(), 100);
        assert_uniform("the groups of keys", groups, &picks);
    }
}

fn check_database(cluster: &mut Cluster, database: u64) -> Checked {
    let names = |prefix: &str, count| Vec::from_iter((0..count).map(|number| format!("{prefix}{number}")));
    // The large collections have a row for each member, and most keys share a slot.
    let (few, many) = (names("m", 20), names("m", 140));
    let mut keys = [names("k", 40), names("{tag}k", 100)].concat();
    let refill = format!("sadd ks {}", few.join(" "));
    let fill = [
        format!("mset {} v", keys.join(" v ")),
        format!("sadd kl {}", many.join(" ")),
        format!("hset kh {} v", many.join(" v ")),
        format!("zadd kz 1 {}", few.join(" 1 ")),
        refill.clone(),
    ];
    cluster.ask(ADMIN, database, Form::Pipeline.lines(fill.into()))?;
    keys.extend(["ks", "kl", "kh", "kz"].map(str::to_owned));
    for (commands, candidates) in [
        ("srandmember ks".to_owned(), &few),
        ("srandmember kl 2".to_owned(), &many),
        ("hrandfield kh".to_owned(), &many),
        ("zrandmember kz -2".to_owned(), &few),
        (format!("spop ks; {refill}"), &few),
        ("randomkey".to_owned(), &keys),
    ] {
        let run = Vec::from_iter((0..RUN).flat_map(|_| commands.split("; ").map(str::to_owned)));
        for form in [
            Form::Pipeline,
            Form::Transaction,
            Form::ScriptEach,
            Form::OneScript,
        ] {
            let mut picks = Vec::new();
            // The clients are connected to different nodes.
            for client in 0..CLIENTS {
                let replies = cluster.ask(client, database, form.lines(run.clone()))?;
                picks.extend(replies.iter().flat_map(|reply| reply.texts()));
            }
            picks.retain(|text| !["OK", "QUEUED", "1"].contains(&text.as_str()));
            let subject = format!(
                "{commands:.20} as {form:?} in database {database}, route {}",
                cluster.route.name
            );
            assert!(picks.len() >= RUN * CLIENTS, "{subject}");
            assert_uniform(&subject, candidates, &picks);
        }
    }
    Ok(())
}
