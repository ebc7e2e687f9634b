//! The gRPC front end, tested with third-party clients. The Python scripts in this folder start their own nodes.

use std::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts");

fn python(arguments: &[&str]) {
    run(Command::new("python3"), arguments);
}

fn run(mut python: Command, arguments: &[&str]) {
    let output = python
        .arg("-B")
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/grpc"))
        .env("PYTHONPATH", SCRIPTS)
        .output()
        .unwrap_or_else(|error| panic!("{python:?}: {error}"));
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

fn with_nodes(script: &str, more: &[&str]) {
    with_nodes_under("python3", script, more);
}

/// tikv-client has builds only for Python 3.11.
fn with_tikv_client(script: &str, more: &[&str]) {
    with_nodes_under("python3.11", script, more);
}

fn with_nodes_under(interpreter: &str, script: &str, more: &[&str]) {
    quorate_testing::turn::beside_others();
    let base = quorate_testing::ports::block().start.to_string();
    let arguments = [&[script, env!("CARGO_BIN_EXE_quorate"), &base], more].concat();
    run(Command::new(interpreter), &arguments);
}

#[test]
#[ignore = "needs grpcio-tools"]
fn the_messages_are_those_of_the_proto_files() {
    python(&[&format!("{SCRIPTS}/grpc-messages"), "--check"]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn a_generated_client_gets_what_the_protocols_promise() {
    with_nodes("calls.py", &[]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn every_served_field_changes_a_result() {
    with_nodes("fields.py", &[]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn refusals_are_named_and_dangerous_calls_are_audited() {
    with_nodes("safeguards.py", &[]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn readers_pass_writers_and_only_real_deadlocks_are_reported() {
    with_nodes("locks.py", &[]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn a_certificate_names_the_user_whose_rules_hold() {
    with_nodes("secured.py", &[]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py, unshare and ip"]
fn every_identity_reaches_only_what_it_was_granted_on_every_port() {
    quorate_testing::turn::beside_others();
    let mut isolated = Command::new("unshare");
    isolated.args(["--map-root-user", "--net", "python3"]);
    run(isolated, &["access.py", env!("CARGO_BIN_EXE_quorate")]);
}

#[test]
#[ignore = "needs grpcio-tools, redis-py"]
fn the_coprocessor_evaluates_plans_on_a_regions_rows() {
    with_nodes("coprocessor_calls.py", &[]);
}

#[test]
#[ignore = "needs Python 3.11 with tikv-client, grpcio-tools, redis-py"]
fn tikvs_python_client_keeps_a_bank_through_faults() {
    with_tikv_client("bank.py", &["1"]);
}

#[test]
#[ignore = "needs Python 3.11 with tikv-client, grpcio-tools, redis-py"]
fn large_responses_large_batches_and_stale_routes_lose_no_row() {
    with_tikv_client("scans.py", &[]);
}

#[test]
#[ignore = "takes minutes"]
fn a_long_bank_keeps_its_sum() {
    with_tikv_client("bank.py", &["10"]);
}
