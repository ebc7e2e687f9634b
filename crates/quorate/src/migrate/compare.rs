//! `compare`: lists the keys that differ between the cluster and a Redis, an etcd or another cluster.

use std::io::Write as _;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_client::Endpoint;
use quorate_migrate::etcd::Sides;
use quorate_migrate::{Cause, Compare, Compared, Finding, Fingerprint, IndexFinding, Mismatch, StreamPart};
use quorate_model_redis::DATABASES;
use serde_json::json;

use super::etcd::{self, EtcdArgs};
use super::redis::RedisArgs;
use super::{Screen, nodes};
use crate::cli::{Failure, NO_ANSWER};
use crate::kv::Target;

/// The exit code if no key is known to differ, but some could not be judged.
const UNDECIDED: u8 = 5;

/// `compare URL`
#[derive(Args, Debug)]
#[command(
    after_help = "Both sides are only read, and may serve meanwhile.\n\nExit codes: 0 all keys are equal; 1 some differ; 2 the flags \
                  are invalid; 4 a side could not be read; 5 none is known to differ, but some kept changing."
)]
pub struct CompareArgs {
    /// The redis[s]:// URL of a Redis, or of any node of a Redis Cluster or of another Quorate cluster; or etcd[s]://HOST:PORT
    url: String,
    /// Compare only this database of the URL [default: all]
    #[arg(long, value_name = "N")]
    database: Option<u64>,
    /// The number that this database has in the cluster, as after `import --into`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..u64::from(DATABASES)))]
    into: Option<u64>,
    /// How long a key that differs is read again before it is listed, in seconds
    #[arg(long, default_value_t = 5, value_name = "SECONDS")]
    settle_s: u64,
    /// The most keys a second [default: no limit]
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// How long to keep trying while a side answers no reads, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    retry_s: u64,
    /// Print one JSON object for each key, and one with the counts
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    redis: RedisArgs,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// Compares, and prints the keys that differ and the counts.
pub fn run(args: &CompareArgs) -> Result<(), Failure> {
    let (begun, screen) = (Instant::now(), Screen::new());
    let compared = match args.etcd.members(&args.url)? {
        Some(members) => with_etcd(args, members, &screen)?,
        None => with_redis(args, &screen)?,
    };
    screen.clear();
    let counts @ Compared {
        keys,
        different,
        changing,
    } = compared.map_err(|failure| match failure.cause {
        Cause::Usage => failure.into(),
        _ => Failure::from(failure).with_code(NO_ANSWER),
    })?;
    let seconds = begun.elapsed().as_secs_f64();
    print(match args.json {
        true => json!(counts).to_string(),
        false => {
            format!("compared {keys} keys in {seconds:.1} s: {different} different, {changing} changing")
        }
    });
    match (different, changing) {
        (0, 0) => Ok(()),
        (0, _) => Err(
            Failure::new("some keys kept changing; compare again while the writers pause")
                .with_code(UNDECIDED),
        ),
        _ => Err(Failure::new("the two sides differ")),
    }
}

/// The exit code tells the result even if nobody reads the lines, as behind `head`.
fn print(line: String) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// The counts, or why a side could not be read.
type Comparison = Result<Compared, quorate_migrate::Failure>;

fn with_redis(args: &CompareArgs, screen: &Screen) -> Result<Comparison, Failure> {
    let mut database = args.database;
    let other = args.redis.endpoint(&args.url, &mut database)?;
    if args.into.is_some() && database.is_none() {
        return Err(Failure::usage("--into needs --database"));
    }
    let compare = Compare {
        nodes: nodes(&args.target, Duration::from_secs(args.retry_s))?,
        other: other
            .ok_or_else(|| Failure::usage("name the other side as redis://HOST:PORT or etcd://HOST:PORT"))?,
        databases: database.map(|database| [args.into.unwrap_or(database), database]),
        settle: Duration::from_secs(args.settle_s),
        rate: args.rate,
        observer: screen,
    };
    let compared = compare.run(&mut |finding| {
        screen.clear();
        print(if args.json {
            json_of(finding)
        } else {
            describe(finding, &compare.other.addr)
        });
    });
    Ok(compared.and_then(|mut counts| {
        for finding in compare.indexes()? {
            screen.clear();
            print(line_of_index(&finding, &compare.other.addr, args.json));
            counts.different += 1;
        }
        Ok(counts)
    }))
}

fn line_of_index(finding: &IndexFinding, addr: &str, as_json: bool) -> String {
    let name = finding.name.escape_ascii().to_string();
    let what = match &finding.sides {
        [cluster, other] if as_json => {
            return json!({"index": name, "difference": finding.mismatch, "cluster": cluster, "other": other}).to_string();
        }
        [Some(ours), Some(theirs)] => format!("`{ours}` in the cluster, `{theirs}` in {addr}"),
        [Some(_), None] => "only in the cluster".to_owned(),
        [None, _] => format!("only in {addr}"),
    };
    format!("search index \"{name}\": {what}")
}

fn with_etcd(args: &CompareArgs, members: Vec<Endpoint>, screen: &Screen) -> Result<Comparison, Failure> {
    if args.database.or(args.into).is_some() {
        return Err(Failure::usage("etcd has no databases; see --etcd-key-space"));
    }
    let sides = Sides {
        members,
        nodes: nodes(&args.target, Duration::from_secs(args.retry_s))?,
        name: args.etcd.etcd_key_space.clone().unwrap_or_default(),
        prefixes: args.etcd.prefixes(),
        takes_users: Some(false),
        rate: args.rate,
        observer: screen,
    };
    Ok(sides.compare(&mut |difference| {
        screen.clear();
        print(if args.json {
            etcd::json_of(difference).to_string()
        } else {
            etcd::describe(difference)
        });
    }))
}

fn json_of(finding: &Finding) -> String {
    let (key, [cluster, other]) = (finding.key.escape_ascii().to_string(), &finding.sides);
    let mut line = json!({"database": finding.database, "key": key, "difference": finding.mismatch, "cluster": cluster, "other": other});
    if let parts @ [_, ..] = &finding.parts()[..] {
        line["parts"] = json!(parts);
    }
    line.to_string()
}

fn describe(finding: &Finding, other: &str) -> String {
    let both = |show: fn(&Fingerprint) -> String| {
        let [ours, theirs] = finding
            .sides
            .each_ref()
            .map(|side| side.as_ref().map(show).unwrap_or_default());
        format!("{ours} in the cluster, {theirs} in {other}")
    };
    let parts = Vec::from_iter(finding.parts().into_iter().map(|part| match part {
        StreamPart::Entries => format!("entries ({})", both(|side| side.length.to_string())),
        StreamPart::LastId => "last id".to_owned(),
        StreamPart::Groups => "groups or their positions".to_owned(),
        StreamPart::Consumers => "consumers".to_owned(),
        StreamPart::Pending => "pending entries or their owners".to_owned(),
        StreamPart::DeliveryCounts => "delivery counts".to_owned(),
    }));
    let what = match finding.mismatch {
        Mismatch::OnlyInCluster => "only in the cluster".to_owned(),
        Mismatch::OnlyInOther => format!("only in {other}"),
        Mismatch::Type => format!("the type is {}", both(|side| side.kind.clone())),
        Mismatch::Value if !parts.is_empty() => format!("the streams differ in: {}", parts.join(", ")),
        Mismatch::Value => format!(
            "the values differ; the length is {}",
            both(|side| side.length.to_string())
        ),
        Mismatch::Deadline => format!(
            "the deadline is {}",
            both(|side| side
                .deadline_ms
                .map_or("none".to_owned(), |at_ms| at_ms.to_string()))
        ),
        Mismatch::Changing => "kept changing, and was never seen equal".to_owned(),
    };
    format!(
        "database {}, key \"{}\": {what}",
        finding.database,
        finding.key.escape_ascii()
    )
}
