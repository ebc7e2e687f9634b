//! Ordered keys through the client library, on real nodes. The simulator's profile `ordered` has the faults.

use std::time::Duration;

use quorate_client::ordered::{Pair, Range};
use quorate_client::resp::Reply;
use quorate_client::{Client, Command, Error, Options, Reason, Status, TransactionId, WriteId, blocking};

use crate::support::{Cluster, ask, metric, ok, until};

#[allow(dead_code, reason = "its `main` has a fixed address")]
#[path = "../../client/examples/ordered.rs"]
mod example;

/// Longer than a busy machine holds anything up.
const LONG: Duration = Duration::from_secs(120);

#[test]
fn ranges_and_transactions_span_shards() {
    let cluster = Cluster::start(3, &[]);
    let insist = |node: usize, line: &str| {
        let mut client = quorate::client::Client::connect(&cluster.nodes[node].addr(), LONG).unwrap();
        until(line, || ask(&mut client, line) == ok());
    };
    insist(0, "QUORATE SPLIT raw k2");
    insist(0, "QUORATE SPLIT txn k2");
    insist(0, "ACL SETUSER reader on >secret keyspaces=raw,txn ~k* +get");
    (0..3).for_each(|node| insist(node, "AUTH reader secret"));
    let options = Options::default().deadline(LONG);
    let client = blocking::Client::connect(cluster.addrs(), options.clone()).unwrap();
    let all = async |client: &Client| {
        the_page_shows_the_example(client).await?;
        client.raw().put("a", "0").await?;
        raw_ranges(client).await?;
        raw_writes_are_settled(client).await?;
        no_update_is_lost(client).await?;
        locks_prevent_write_skew(client).await?;
        dead_clients_are_finished(client).await?;
        large_transactions(client).await?;
        bad_input_is_refused(client).await;
        old_snapshots_go_unless_held(client).await?;
        let reader =
            Client::connect_with([format!("redis://reader:secret@{}", cluster.addrs()[0])], options).await?;
        rights_hold(&reader).await
    };
    client.run(all).unwrap();
    until("a node reports the collection", || {
        cluster.nodes.iter().any(|node| {
            let seconds = |name| metric(node, &format!("controller_{name}_timestamp_seconds")) as u64;
            seconds("collected") > 1_700_000_000 && seconds("collected") == seconds("safe_point")
        })
    });
}

async fn send(client: &Client, line: &str) -> Result<Reply, Error> {
    let (name, args) = line.split_once(' ').unwrap();
    client
        .command(&args.split(' ').fold(Command::read(name), Command::arg))
        .await
}

fn shown(pairs: &[Pair]) -> String {
    Vec::from_iter(
        pairs
            .iter()
            .map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii())),
    )
    .join(" ")
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, why: &str) {
    assert!(
        matches!(&result, Err(Error::Refused(error)) if error.to_string().contains(why)),
        "{why}: {result:?}"
    );
}

async fn the_page_shows_the_example(client: &Client) -> Result<(), Error> {
    let page = include_str!("../../../docs/ordered.md");
    assert!(page.contains(include_str!("../../client/examples/ordered.rs")));
    assert!(page.contains(&format!("It prints `{:?}`", example::users(client).await?)));
    Ok(())
}

async fn raw_ranges(client: &Client) -> Result<(), Error> {
    let raw = client.raw();
    for key in ["k1", "k2", "k3", "k4", "l"] {
        raw.put(key, &key[1..]).await?;
    }
    raw.delete("k3").await?;
    client.raw().column("lock").put("k3", "apart").await?;
    assert_eq!(
        (raw.get("k3").await?, raw.get("l").await?),
        (None, Some("".into()))
    );
    assert_eq!(client.get("k1").await?, None);
    for (range, expected) in [
        (Range::prefix("k"), "k1=1 k2=2 k4=4"),
        (Range::all().reversed().limit(4), "l= k4=4 k2=2 k1=1"),
        (Range::all().below("k2").reversed(), "k1=1 a=0"),
        (Range::all().starting_at("l").below("k"), ""),
        (Range::all().below(""), ""),
    ] {
        assert_eq!(shown(&raw.range(range).await?), expected);
    }
    Ok(())
}

async fn raw_writes_are_settled(client: &Client) -> Result<(), Error> {
    let open = async |line| match send(client, line).await {
        Ok(Reply::Bulk(id)) => String::from_utf8(id).unwrap(),
        other => panic!("{other:?}"),
    };
    let (plain, raw) = (open("ONCE OPEN").await, open("ONCE OPEN RAW").await);
    let write = |seq| WriteId {
        session: raw.parse().unwrap(),
        seq,
        key: "once".into(),
    };
    let answer = send(client, &format!("ONCE {raw} 1 RAW PUT once 1")).await?;
    assert_eq!(client.status(&write(1)).await?, Status::Ran(answer));
    assert_eq!(client.status(&write(2)).await?, Status::NeverRuns);
    for (line, why) in [
        (format!("ONCE {plain} 1 RAW DEL once"), "ONCE OPEN RAW"),
        (format!("ONCE {raw} 3 DEL once"), "ONCE OPEN RAW"),
        (format!("ONCE STATUS {raw} 1 once twice"), "one key"),
    ] {
        assert_refused(send(client, &line).await, why);
    }
    Ok(())
}

async fn no_update_is_lost(client: &Client) -> Result<(), Error> {
    let append = |client: Client| async move {
        client
            .txn()
            // On a busy machine they would roll each other back again and again.
            .lock_ttl(LONG / 4)
            .transaction(async |txn| {
                let longer = [&txn.get("k1").await?.unwrap_or_default()[..], b"+"].concat();
                txn.put("k1", &longer);
                txn.put("k3", &longer);
                Ok(())
            })
            .await
    };
    for task in [(); 4].map(|()| tokio::spawn(append(client.clone()))) {
        task.await.unwrap()?;
    }
    assert_eq!(
        shown(&client.txn().begin().await?.range(Range::prefix("k")).await?),
        "k1=++++ k3=++++"
    );
    Ok(())
}

async fn locks_prevent_write_skew(client: &Client) -> Result<(), Error> {
    let (mut one, mut other) = (client.txn().begin().await?, client.txn().begin().await?);
    one.delete("k1");
    other.lock("k1");
    other.delete("k3");
    one.commit().await?;
    assert_eq!(other.commit().await, Err(Error::NotApplied(Reason::Conflict)));
    Ok(())
}

async fn dead_clients_are_finished(client: &Client) -> Result<(), Error> {
    let txn = client.txn();
    for has_committed in [false, true] {
        let start_ts = txn.timestamp().await?;
        send(client, &format!("TXN PREWRITE {start_ts} 1 a PUT a new")).await?;
        send(client, &format!("TXN PREWRITE {start_ts} 1 a PUT z new")).await?;
        let heartbeat = format!("TXN HEARTBEAT {start_ts} 2 a");
        assert_eq!(send(client, &heartbeat).await?, Reply::Int(1));
        if has_committed {
            send(
                client,
                &format!("TXN COMMIT {start_ts} {} a", txn.timestamp().await?),
            )
            .await?;
        }
        assert_eq!(txn.begin().await?.get("z").await?.is_some(), has_committed);
        assert_eq!(send(client, &heartbeat).await?, Reply::Int(0));
        assert_eq!(
            txn.settle(&TransactionId {
                start_ts,
                primary: "a".into()
            })
            .await?,
            has_committed
        );
    }
    Ok(())
}

/// Runs transactions with more keys than fit into one batch or one page.
async fn large_transactions(client: &Client) -> Result<(), Error> {
    let (mut txn, range) = (client.txn().begin().await?, Range::prefix("many/").reversed());
    (0..1100).for_each(|key| txn.put(format!("many/{key}"), ""));
    let own = txn.range(range.clone()).await?;
    assert_eq!(own.len(), 1100);
    let commit_ts = txn.commit().await?;
    assert!(client.txn().snapshot(commit_ts).range(range.clone()).await? == own);
    assert!(
        client
            .txn()
            .snapshot(commit_ts - 1)
            .range(range)
            .await?
            .is_empty()
    );
    Ok(())
}

async fn bad_input_is_refused(client: &Client) {
    assert_refused(
        client.raw().put([0; 8193], "").await,
        "a key may have at most 8192 bytes",
    );
    for (line, why) in [
        ("RAW GET k CF other", "column family"),
        ("RAW GET k more", "syntax"),
        ("RAW SCAN FROM", "syntax"),
        ("RAW SCAN LIMIT 0", "out of range"),
        ("TXN GET -1 k", "not an integer"),
        ("TXN PREWRITE 1 1 k PUT k", "syntax"),
        ("TXN COMMIT 5 5 k", "later than its start"),
        ("TXN SAFEPOINT 9000000000000000000", "out of range"),
    ] {
        assert_refused(send(client, line).await, why);
    }
}

async fn old_snapshots_go_unless_held(client: &Client) -> Result<(), Error> {
    let txn = client.txn();
    let (old, held) = (txn.timestamp().await?, txn.timestamp().await?);
    assert!(txn.hold("test", held, Duration::MAX).await?);
    let raised = send(client, &format!("TXN SAFEPOINT {}", txn.timestamp().await?)).await?;
    assert_eq!(raised, Reply::Int(held as i64));
    assert!(!txn.hold("late", old, LONG).await?);
    let collected = async {
        while txn.snapshot(old).get("z").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(LONG, collected).await.unwrap();
    assert_refused(txn.snapshot(old).get("z").await, "TOOOLD");
    assert_eq!(txn.snapshot(held).get("z").await?, Some("new".into()));
    Ok(())
}

async fn rights_hold(reader: &Client) -> Result<(), Error> {
    assert_eq!(reader.raw().range(Range::prefix("k")).await?.len(), 3);
    assert!(reader.txn().begin().await?.get("k3").await?.is_some());
    let under_once = format!("ONCE {:032} 1 RAW PUT k1 v", 1);
    for line in [
        "RAW GET a",
        "RAW SCAN",
        "RAW PUT k1 v",
        &under_once,
        "TXN SCAN 1 FROM k",
        "TXN PREWRITE 1 1 k DEL k",
        "TXN SAFEPOINT 1",
        "TXN HOLD mine 1 1",
    ] {
        assert_refused(send(reader, line).await, "NOPERM");
    }
    Ok(())
}
