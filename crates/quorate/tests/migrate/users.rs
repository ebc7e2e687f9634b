//! `import --users` and `--acl-file`.

use std::fs;

use quorate::client::{Client, Reply};

use super::redis::{PASSWORD, Redis};
use super::run;
use crate::support::{Cluster, TIMEOUT, ask, bulk};

fn log_in(cluster: &Cluster, login: &str) -> Client {
    Client::connect(
        &format!("redis://{login}@{}", cluster.nodes[0].addr()),
        6 * TIMEOUT,
    )
    .unwrap()
}

#[test]
fn users_come_from_an_acl_file_and_no_error_shows_a_secret() {
    let cluster = Cluster::alone();
    let write = |name, text: &str| fs::write(cluster.dir.path().join(name), text).unwrap();
    let line = "import keys --acl-file acl";
    write("keys", "SET a 1\n");
    write("acl", &format!("\nrequirepass {PASSWORD}\n"));
    assert!(run(&cluster, line, 1).1.contains("line 2"));

    write(
        "acl",
        &format!("user ada on >pw (~a +get)\nuser bob on #{PASSWORD}\n"),
    );
    let (counts, said) = run(&cluster, line, 5);
    assert!(counts["users"] == 1 && said.contains("user bob"), "{said}");
    fs::write(cluster.dir.path().join("acl"), b"\xff\xfeu\0s\0e\0r\0").unwrap();
    assert!(run(&cluster, line, 1).1.contains("UTF-16"));
    write("acl", "\u{feff}user ada off\r\n");
    write("keys", "\u{feff}*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n");
    assert!(run(&cluster, line, 0).1.contains("is kept"));
    let mut ada = log_in(&cluster, "ada:pw");
    assert_eq!(ask(&mut ada, "GET a"), bulk("1"));
    assert!(matches!(ask(&mut ada, "GET b"), Reply::Error(_)));
}

#[test]
#[ignore = "needs Redis 8"]
fn users_come_from_a_server_when_asked() {
    let (cluster, redis) = (Cluster::alone(), Redis::start(&[]));
    redis.run(&["SET a 1", "ACL SETUSER ada on >pw ~a +@read"]);
    let line = format!("import {} --existing keep", redis.url());
    for line in [line.clone(), format!("{line} --dry-run")] {
        assert!(
            run(&cluster, &line, 0)
                .1
                .contains("only with --users: ada default")
        );
    }
    assert_eq!(run(&cluster, &format!("{line} --users"), 0).0["users"], 2);
    for login in ["ada:pw", &format!("default:{PASSWORD}")] {
        assert_eq!(ask(&mut log_in(&cluster, login), "GET a"), bulk("1"));
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn the_password_file_goes_with_the_user_of_the_url() {
    let (cluster, redis) = (Cluster::alone(), Redis::start(&[]));
    redis.run(&["ACL SETUSER app on >secret ~* +@all", "SET k 1"]);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, b"secret\n").unwrap();
    let (port, path) = (redis.port, file.path().display());
    let line = format!("import redis://app:@127.0.0.1:{port} --redis-password-file {path}");
    assert_eq!(run(&cluster, &line, 0).0["keys"], 1);
}
