//! The HTTP API and RESP commands check permissions and write the audit log in the same way.

use quorate_client::resp::Reply;
use serde_json::{Value, json};

use crate::support::http::send;
use crate::support::{Cluster, ask, ok, until};

/// The subcommand of `QUORATE`, the path after `/v1/`, and the body. None of these requests changes anything.
const ROUTES: [(&str, &str, &str); 16] = [
    ("REGISTRY 9", "stores?store=9", ""),
    ("MAP SHARD 99", "shards?shard=99", ""),
    ("MAP SLOT x", "shards?slot=x", ""),
    ("CONFIG", "config", ""),
    ("MOVES", "moves", ""),
    ("MOVES RECENT", "operations", ""),
    ("MERGE SLOT 0", "merge", r#"{"slot":0}"#),
    ("PLAN REBALANCE", "rebalance?dry_run=true", "{}"),
    ("PLACE JOIN 7=8,9", "join", r#"{"groups":{"7":[8,9]}}"#),
    ("PLACE LEAVE", "leave", r#"{"groups":[]}"#),
    ("PLACE GROUP 7 ADD 9", "group-add", r#"{"group":7,"stores":[9]}"#),
    ("STORE DRAIN 9", "drain", r#"{"store":9}"#),
    ("TRANSFER 99 1", "transfer", r#"{"shard":99,"store":1}"#),
    ("SPLIT 1 0", "split", r#"{"shard":1,"slot":0}"#),
    ("RECOVER PLAN 9", "recover?dry_run=true", r#"{"lost":[9]}"#),
    ("RECOVER RUN 9 zz", "recover", r#"{"lost":[9],"tokens":["zz"]}"#),
];

#[test]
fn each_route_needs_the_right_to_its_command_and_is_audited_like_it() {
    let cluster = Cluster::alone_with(&["--workers", "2"]);
    let (node, mut admin, mut ann) = (&cluster.nodes[0], cluster.client(0), cluster.client(0));
    let mut set_user =
        |rules: &str| until(rules, || ask(&mut admin, &format!("ACL SETUSER {rules}")) == ok());
    set_user("ann on >secret");
    until("ann is in", || ask(&mut ann, "AUTH ann secret") == ok());
    set_user("default >other");
    let http = |login: &str, path: &str, body: &str| {
        let login = data_encoding::BASE64.encode(login.as_bytes());
        let headers = format!("Content-Type: application/json\r\nAuthorization: Basic {login}\r\n");
        let method = if body.is_empty() { "GET" } else { "POST" };
        let mut answer = (0, String::new());
        until(path, || {
            answer = send(node, method, &format!("/v1/{path}"), &headers, body);
            answer.0 < 503
        });
        (answer.0, serde_json::from_str::<Value>(&answer.1).unwrap())
    };
    let log = || std::fs::read_to_string(node.log()).unwrap();

    for (words, path, body) in ROUTES {
        let right = format!("quorate|{}", words.split(' ').next().unwrap().to_lowercase());
        let line = format!("command=\"QUORATE {words}\"");
        let audits = || {
            log()
                .lines()
                .filter(|found| found.contains("ann at") && found.contains(&line))
                .count()
        };
        assert_eq!(http("", path, body).0, 401, "{path}");

        set_user(&format!("ann +@all -{right}"));
        let denied = format!("NOPERM this user has no permissions to run the '{right}' command");
        assert_eq!(http("ann:secret", path, body), (403, json!({ "error": denied })));
        assert_eq!(audits(), 0, "{path}");

        set_user(&format!("ann -@all +{right}"));
        let (status, answer) = http("ann:secret", path, body);
        let by_http = audits();
        until(&format!("{words} agrees with {status} {answer}"), || {
            match ask(&mut ann, &format!("QUORATE {words}")) {
                Reply::Error(text) => matches!(status, 400 | 409) && answer["error"] == text,
                _ => status == 200,
            }
        });
        assert_eq!(by_http > 0, audits() > by_http, "{path}");
    }
    assert_eq!(http("ann:guess", "stores", "").0, 401);
    until("the guess is logged", || log().contains("login failed"));
}
