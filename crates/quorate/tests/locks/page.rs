//! The commands of `docs/security.md` print what the page shows.

use std::path::Path;
use std::process::Command;

#[test]
fn a_locked_cluster_from_nothing() {
    let tools = Command::new("sh")
        .args([
            "-c",
            "redis-cli --version && curl --version && python3 -c 'import redis'",
        ])
        .output();
    if !tools.unwrap().status.success() {
        assert_ne!(
            std::env::var("CI").as_deref(),
            Ok("true"),
            "CI must have redis-cli, curl and redis-py"
        );
        return println!("skipped: it needs redis-cli, curl and redis-py");
    }
    // The machines are addresses of loopback that no other test has.
    let machines = format!("127.77.{}.", std::process::id() % 256);
    let page = include_str!("../../../../docs/security.md").replace("10.0.0.", &machines);
    let blocks = page.split("```console\n").skip(1);
    let shown: String = blocks.map(|block| block.split("```").next().unwrap()).collect();
    let shown = shown.replace("\\\n", "");
    let mut script = "exec 2>&1; trap 'kill $(jobs -p); wait' EXIT\n".to_owned();
    for command in shown.lines().filter_map(|line| line.strip_prefix("$ ")) {
        script += &format!("cat <<'END'\n$ {command}\nEND\n{command}\n");
    }
    let (dir, binary) = (
        tempfile::tempdir().unwrap(),
        Path::new(env!("CARGO_BIN_EXE_quorate")),
    );
    let path = format!(
        "{}:{}",
        binary.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let mut shell = Command::new("timeout");
    shell
        .args(["300", "bash", "-c", &script])
        .current_dir(&dir)
        .env("PATH", path)
        .env("no_proxy", "*");
    // When redis-cli does not print to a terminal, an empty line follows each error.
    let printed = String::from_utf8(shell.output().unwrap().stdout)
        .unwrap()
        .replace("\n\n", "\n");
    assert!(
        printed == shown,
        "the commands print:\n{}",
        printed.replace(&machines, "10.0.0.")
    );
}
