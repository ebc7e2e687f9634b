//! The command line.

#[test]
fn an_operation_that_the_protocol_lacks_is_refused() {
    let mut kvload = std::process::Command::new(env!("CARGO_BIN_EXE_kvload"));
    let output = kvload
        .args(["--proto=resp", "--op=scan", "--endpoints="])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("need --proto etcd or tikv"));
}
