//! `compare` between two clusters.

use std::collections::BTreeSet;

use serde_json::Value;

use super::standby::{fill, url, write};
use super::{command, run};
use crate::support::{Cluster, free_ports};

#[test]
fn each_planted_difference_is_found() {
    let [ours, theirs] = [(); 2].map(|()| Cluster::alone());
    // The key that is copied, the change of the copy `?` on one side, and what must be reported.
    let planted = [
        ("string", "SETRANGE ? 99999 x", "value"),
        ("string", "APPEND ? x", "value"),
        ("string", "EXPIRE ? 9999", "deadline"),
        ("list", "LSET ? 299 x", "value"),
        ("list", "LMOVE ? ? LEFT RIGHT", "value"),
        ("list", "SET ? x", "type"),
        ("list", "DEL ?", "only_in_cluster"),
        ("absent", "SET ? x", "only_in_other"),
        ("set", "SREM ? 7; SADD ? x", "value"),
        ("zset", "ZUNIONSTORE ? 1 ? WEIGHTS 1.0000001", "value"),
        ("hash", "HSET ? 7 x", "value"),
        ("hash", "HEXPIRE ? 9999 FIELDS 1 7", "value"),
        ("stream", "XDEL ? 299-0", "value entries"),
        ("stream", "XSETID ? 999-0", "value last_id"),
        ("stream", "XGROUP SETID ? g 5-0", "value groups"),
        ("stream", "XGROUP CREATECONSUMER ? g other", "value consumers"),
        ("stream", "XACK ? g 199-0", "value pending"),
        (
            "stream",
            "XREADGROUP GROUP g one COUNT 1 STREAMS ? 0",
            "value delivery_counts",
        ),
    ];
    let mut clients = [&ours, &theirs].map(|cluster| cluster.client(0));
    for client in &mut clients {
        write(client, "SELECT 3");
        fill(client);
        write(client, "XREADGROUP GROUP g one COUNT 200 STREAMS {a}stream >");
        for (number, (key, ..)) in planted.iter().enumerate() {
            write(client, &format!("COPY {{a}}{key} {number}"));
        }
    }
    let line = format!("compare {} --timeout-ms 60000 --settle-s 0", url(&theirs));
    assert_eq!(run(&ours, &line, 0).0["keys"], 23);

    let mut expected = BTreeSet::new();
    for (number, (_, change, difference)) in planted.iter().enumerate() {
        write(&mut clients[1], &change.replace('?', &number.to_string()));
        expected.insert(format!("3 \"{number}\" {difference}"));
    }
    let output = command(&ours, &line).output().unwrap();
    let mut lines: Vec<Value> = serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter()
        .map(Result::unwrap)
        .collect();
    assert_eq!(
        (output.status.code(), &lines.pop().unwrap()["different"]),
        (Some(1), &planted.len().into())
    );
    let found = lines.iter().map(|line| {
        let names = [&line["difference"]]
            .into_iter()
            .chain(line["parts"].as_array().into_iter().flatten());
        let names = Vec::from_iter(names.filter_map(Value::as_str)).join(" ");
        format!("{} {} {names}", line["database"], line["key"])
    });
    assert_eq!(BTreeSet::from_iter(found), expected);

    run(&ours, &format!("{line} --database 0"), 0);
    let [unused] = free_ports();
    run(&ours, &format!("compare redis://127.0.0.1:{unused}"), 4);
}
