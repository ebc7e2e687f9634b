//! What Valkey has added to Redis's commands.

use quorate::client::{Client, Reply};
use quorate_random::Rng;

use crate::documents::node;
use crate::migrate::redis::Redis;
use crate::support::{Cluster, ask, ok, until};

#[test]
#[ignore = "needs Valkey"]
fn options_reply_as_in_valkey() {
    let (cluster, valkey) = (
        node(),
        Redis::start_of(&std::env::var("QUORATE_VALKEY").unwrap(), &[]),
    );
    let (mut ours, mut theirs) = (cluster.client(0), valkey.client());
    let mut compare = |line: &str| assert_eq!(ask(&mut ours, line), ask(&mut theirs, line), "{line}");
    "SET s text; BITCOUNT s 1; BITCOUNT s -1; BITCOUNT s -9; BITCOUNT s 4; BITCOUNT none 0; \
     ZADD z 1 a 2 noscores; ZSCAN z 0 NOSCORES; ZSCAN z 0 NOSCORES MATCH a; ZSCAN z 0 MATCH noscores; \
     HSETEX h XX FIELDS 1 a 1; HSETEX h NX EX 9000 FIELDS 1 a 2; HSETEX h NX FIELDS 1 b 3; HSETEX h FNX XX FIELDS 1 nx 4; \
     HSETEX h NX XX FIELDS 1 a 5; HMGET h a b nx; CLIENT CAPA redirect other; \
     CLIENT IMPORT-SOURCE ON; CLIENT IMPORT-SOURCE off; CLIENT IMPORT-SOURCE other; CLIENT IMPORT-SOURCE; \
     SCRIPT SHOW 63143b6f8007b98c53ca2149822777b3566f9241; SCRIPT LOAD return; SCRIPT SHOW 63143B6f8007b98c53ca2149822777b3566f9241; \
     GEOSEARCH z BYPOLYGON 4 0 0 1 1 2 2; GEOSEARCH z FROMLONLAT 1 1 BYPOLYGON 3 0 0 5 0 1 5"
        .split("; ")
        .for_each(&mut compare);
    let mut rng = Rng::new(1);
    let mut place = || {
        format!(
            " {} {}",
            rng.below(4000) as f64 / 100.0 - 20.0,
            rng.below(4000) as f64 / 100.0 - 9.0
        )
    };
    compare(&format!(
        "GEOADD g{}",
        String::from_iter((0..200).map(|member| format!("{} {member}", place())))
    ));
    for count in 3..30 {
        let vertices = String::from_iter((0..count).map(|_| place()));
        compare(&format!("GEOSEARCH g BYPOLYGON {count}{vertices} ASC"));
        compare(&format!(
            "GEOSEARCHSTORE to g BYPOLYGON {count}{vertices} COUNT 9"
        ));
    }
}

#[test]
fn filters_select_the_clients_of_all_nodes() {
    let cluster = Cluster::start(3, &[]);
    let [mut admin, mut ann, mut bob] = [0, 1, 2].map(|node| cluster.client(node));
    for (client, name) in [(&mut admin, "admin"), (&mut ann, "ann"), (&mut bob, "bob")] {
        until("the node has the filters", || {
            matches!(ask(client, "CLIENT LIST DB 0"), Reply::Bulk(_))
        });
        assert_eq!(ask(client, &format!("CLIENT SETNAME {name}")), ok());
        assert_eq!(ask(client, "CLIENT SETINFO LIB-NAME ours"), ok());
    }
    ask(&mut ann, "SELECT 2");
    ask(&mut bob, "CLIENT CAPA redirect");
    let names = |admin: &mut Client, filters: &str| {
        let Reply::Bulk(lines) = ask(admin, &format!("CLIENT LIST LIB-NAME ours {filters}")) else {
            return "refused".to_owned();
        };
        let lines = String::from_utf8(lines).unwrap();
        let mut names = Vec::from_iter(lines.split(' ').filter_map(|field| field.strip_prefix("name=")));
        names.sort_unstable();
        names.join(" ")
    };
    until("all nodes answer", || {
        names(&mut admin, "FLAGS N") == "admin ann bob"
    });
    for (filters, expected) in [
        ("DB 2", "ann"),
        ("NOT-NAME ann SKIPME yes", "bob"),
        ("NOT-CAPA r USER default NOT-IP 192.0.2.1", "admin ann"),
        ("IDLE 9999", ""),
        ("NOT-TYPE normal", ""),
        ("NOT-TYPE nromal", "refused"),
    ] {
        assert_eq!(names(&mut admin, filters), expected, "{filters}");
    }
    assert_eq!(
        ask(&mut admin, "CLIENT KILL LIB-NAME ours NOT-DB 2"),
        Reply::Int(1)
    );
    assert_eq!(names(&mut admin, "TYPE normal"), "admin ann");
}
