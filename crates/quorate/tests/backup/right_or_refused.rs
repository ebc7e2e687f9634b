//! A restore is either right or refused, although the archiver (`quorate archive`, the continuous backup) was
//! stopped, had other flags or had a wrong clock. Also tests backups in an object store's bucket.

#[path = "../../../archive/src/tests/mock.rs"]
#[allow(dead_code, reason = "the archive's own tests use the rest")]
mod mock;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate::client::Reply;
use quorate_archive::{Archive, Clock, Reading, WriterOptions, follow};

use super::at_a_time::now;
use super::following::times_once_current;
use super::{assert_refused, done, fed, patient, report, say, start, tool};
use crate::archiver::Archiver;
use crate::support::{Cluster, bulk};

/// Starts an archiver, and waits until it has the present.
fn archiving(cluster: &Cluster, path: &Path, flags: &[&str]) -> Archiver {
    let archiver = Archiver::start(cluster, path, flags);
    times_once_current(cluster, path);
    archiver
}

#[derive(Debug)]
struct AnHourAhead(Arc<dyn Clock>);

impl Clock for AnHourAhead {
    fn now(&self) -> Reading {
        let now = self.0.now();
        Reading {
            wall_ms: now.wall_ms + 3_600_000,
            ..now
        }
    }
}

/// Starts and stops an archiver whose clock is wrong.
async fn archive_an_hour_ahead(cluster: &Cluster, path: &Path) -> Result<(), follow::Error> {
    let client = quorate_client::Client::connect(cluster.addrs()).await.unwrap();
    let mut options = WriterOptions::default();
    options.clock = Arc::new(AnHourAhead(options.clock));
    let mut writer = Archive::directory(path)
        .writer(follow::cluster_id(&client).await?, options)
        .await?;
    let stopped = follow::follow(&client, &mut writer, &AtomicBool::new(true)).await;
    writer.close().await?;
    stopped
}

#[test]
fn stops_a_wrong_clock_and_forgotten_flags_give_no_wrong_restore() {
    let cluster = start(1, 2, &[]);
    let (path, mut client) = (cluster.dir.path().join("archive"), patient(&cluster));
    let output = |words: &str| tool(&cluster, words, &path).output().unwrap();
    say(&mut client, "ACL SETUSER fired on nopass");
    let archiver = archiving(&cluster, &path, &["--retention", "90d"]);
    say(&mut client, "SET k old");
    assert_eq!(archiver.terminate(), Some(0));
    say(&mut client, "FLUSHALL");
    done(&cluster, "restore", &path);
    assert_eq!(say(&mut client, "GET k"), bulk("old"));

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let stopped = runtime.block_on(archive_an_hour_ahead(&cluster, &path));
    assert!(matches!(stopped, Err(follow::Error::Clock(_))), "{stopped:?}");
    say(&mut client, "ACL DELUSER fired");
    say(&mut client, "ACL SETUSER app on nopass");
    let (down, archiver) = (now(), archiving(&cluster, &path, &[]));
    say(&mut client, "SET k new");
    let up = now();
    say(&mut client, "FLUSHALL");
    assert_eq!(archiver.terminate(), Some(0));
    done(&cluster, &format!("restore --at {up}"), &path);
    assert_eq!(say(&mut client, "GET k"), bulk("new"));

    for flags in ["", " --users"] {
        let refused = output(&format!("restore{flags} --at {down}"));
        assert_refused(&refused, 1, "the users of that time are unknown");
    }
    say(&mut client, "ACL DELUSER app");
    done(&cluster, &format!("restore --users --at {up}"), &path);
    assert_eq!(
        say(&mut client, "ACL USERS"),
        Reply::Array(vec![bulk("app"), bulk("default")])
    );
    let verified = done(&cluster, "backup verify --fail-on-holes", &path);
    assert_eq!(verified["retention-ms"], 90 * 86_400_000_u64);

    // Nobody is told to empty the cluster for a source that cannot be restored.
    let rdb = cluster.dir.path().join("dump.rdb");
    fs::write(&rdb, "REDIS0011 and so on").unwrap();
    for (refused, why) in [
        (output("restore --at 1000000000"), "outside the archive"),
        (tool(&cluster, "restore", &rdb).output().unwrap(), "dump.rdb"),
        (
            fed(tool(&cluster, "restore", "-"), b"REDIS0011"),
            "not checked yet",
        ),
    ] {
        assert_refused(&refused, 1, why);
        assert!(!String::from_utf8_lossy(&refused.stderr).contains("FLUSHALL"));
    }
    assert_refused(&output("restore"), 1, "FLUSHALL");
}

#[test]
fn a_restore_into_another_mode_warns() {
    let (single, other) = (start(1, 1, &["--redis-mode", "single"]), start(1, 1, &[]));
    let path = single.dir.path().join("archive");
    say(&mut patient(&single), "SET k v");
    assert_eq!(archiving(&single, &path, &[]).terminate(), Some(0));
    let restored = tool(&other, "restore", &path).output().unwrap();
    assert_refused(
        &restored,
        0,
        "what Redis clients had in database 0 is database 1 here",
    );
    let mut client = patient(&other);
    say(&mut client, "SELECT 1");
    assert_eq!(say(&mut client, "GET k"), bulk("v"));
}

#[test]
fn a_backup_goes_to_a_bucket_and_back() {
    let (cluster, bucket) = (start(1, 1, &[]), mock::Mock::start());
    let output = |words: &str, file: &str| {
        let mut command = tool(&cluster, words, file);
        command
            .env_clear()
            .envs(bucket.variables())
            .env("QUORATE_ENDPOINTS", &cluster.addrs()[0]);
        command.args(["--s3-endpoint", &bucket.url]).output().unwrap()
    };
    let mut client = patient(&cluster);
    say(&mut client, "SET k v");
    let taken = report(output("backup", "s3://b/monday"));
    assert_eq!(taken["bytes"], bucket.state().objects["monday"].len());
    assert_eq!(
        report(output("backup verify", "s3://b/monday"))["digest"],
        taken["digest"]
    );
    say(&mut client, "FLUSHALL");
    assert_refused(
        &output("restore", "s3://b/tuesday"),
        1,
        "there is no archive and no backup",
    );
    report(output("restore", "s3://b/monday"));
    assert_eq!(say(&mut client, "GET k"), bulk("v"));
    for folder in ["s3://b", "s3://b/backups/"] {
        assert_refused(&output("backup", folder), 2, "name a file");
    }

    let path = cluster.dir.path().join("archive");
    assert_eq!(archiving(&cluster, &path, &[]).terminate(), Some(0));
    for folder in ["", "checkpoints/", "pieces/000000000/"] {
        for file in fs::read_dir(path.join(folder)).unwrap().map(Result::unwrap) {
            let key = format!("copied/{folder}{}", file.file_name().display());
            bucket
                .state()
                .objects
                .extend(fs::read(file.path()).map(|object| (key, object)));
        }
    }
    assert_eq!(report(output("backup verify", "s3://b/copied"))["checkpoints"], 1);
}
