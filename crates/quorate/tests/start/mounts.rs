//! A directory that had a store and is empty now, because its disk is not mounted.

use std::path::PathBuf;
use std::time::Duration;

use quorate::client::Reply;
use rustix::process::Signal;

use crate::support::{Cluster, ask, bulk, ok, quorate, run_to_end, until};

const REFUSAL: Duration = Duration::from_secs(30);

/// The file beside the data directory by which a node remembers that the directory held a store.
fn memory(cluster: &Cluster) -> PathBuf {
    cluster.dir.path().join(".node-1.quorate")
}

fn stop(cluster: &mut Cluster) {
    cluster.nodes[0].signal(Signal::TERM);
    assert_eq!(
        cluster.nodes[0].wait_exit(Duration::from_secs(30)).code(),
        Some(0)
    );
}

#[test]
fn an_empty_directory_that_had_a_store_does_not_become_a_new_cluster() {
    let mut cluster = Cluster::alone();
    assert_eq!(ask(&mut cluster.client(0), "SET k v"), ok());
    stop(&mut cluster);
    let data = cluster.nodes[0].data.clone();
    let away = data.with_extension("away");
    std::fs::rename(&data, &away).unwrap();
    for is_there in [false, true] {
        if is_there {
            std::fs::create_dir(&data).unwrap();
        }
        let (code, said) = run_to_end(cluster.nodes[0].command(), REFUSAL);
        assert_eq!(code, Some(1), "{said}");
        for words in [
            "held store 1 of cluster",
            "mounted",
            "--new-cluster",
            &data.display().to_string(),
        ] {
            assert!(said.contains(words), "no `{words}` in: {said}");
        }
        assert_eq!(data.exists(), is_there, "nothing was written");
    }
    // The disk is mounted again.
    std::fs::remove_dir(&data).unwrap();
    std::fs::rename(&away, &data).unwrap();
    // Version 0.1.0 does not write this file.
    std::fs::remove_file(memory(&cluster)).unwrap();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
    assert!(memory(&cluster).exists());

    // `--new-cluster` begins anew.
    stop(&mut cluster);
    std::fs::remove_dir_all(&data).unwrap();
    cluster.nodes[0].args.push("--new-cluster".to_owned());
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "EXISTS k"), Reply::Int(0));
}

#[test]
fn a_founder_that_has_lost_its_whole_volume_does_not_found_a_second_cluster() {
    let secrets = tempfile::tempdir().unwrap();
    let mut command = quorate();
    command.args(["cert", "secret", "--dir"]).arg(secrets.path());
    assert_eq!(run_to_end(command, REFUSAL).0, Some(0));
    let secret = format!(
        "--cluster-secret-file={}/cluster.secret",
        secrets.path().display()
    );
    for flags in [&[][..], &[secret.as_str()]] {
        let mut cluster = Cluster::alone_with(flags);
        let mut joining = vec![format!("--join={}", cluster.nodes[0].addr())];
        if !flags.is_empty() {
            until("a token", || {
                match ask(&mut cluster.client(0), "QUORATE TOKEN 600") {
                    Reply::Bulk(token) => {
                        joining.extend([format!("--join-token={}", token.escape_ascii()), secret.clone()]);
                        true
                    }
                    _ => false,
                }
            });
        }
        cluster.add(&Vec::from_iter(joining.iter().map(String::as_str)));
        cluster.wait_ready();
        cluster.nodes[0].kill();
        let data = &cluster.nodes[0].data;
        std::fs::remove_dir_all(data).unwrap();
        std::fs::remove_file(memory(&cluster)).unwrap();
        let (code, said) = run_to_end(cluster.nodes[0].command(), REFUSAL);
        assert_eq!(code, Some(1), "{said}");
        assert!(
            said.contains("expects a store of its cluster") && !data.exists(),
            "{said}"
        );
    }
}

#[test]
fn a_link_to_a_missing_disk_is_refused_by_name() {
    let cluster = Cluster::prepare(1, &[]);
    let data = &cluster.nodes[0].data;
    std::os::unix::fs::symlink("/nonexistent/disk", data).unwrap();
    let (code, said) = run_to_end(cluster.nodes[0].command(), REFUSAL);
    assert_eq!(code, Some(1), "{said}");
    assert!(
        said.contains("mounted") && said.contains(&data.display().to_string()),
        "{said}"
    );
}
