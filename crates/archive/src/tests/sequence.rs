//! Resuming, takeover, damage and pruning.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use bytes::Bytes;
use quorate_random::Rng;
use quorate_storage::ClusterId;

use super::mock::Mock;
use super::{CLUSTER, append, block_on, hasty, read};
use crate::format::{checkpoint_name, piece_name};
use crate::{Archive, Error, WriterOptions};

fn on_both_storages(test: impl AsyncFn(Archive)) {
    let directory = tempfile::tempdir().unwrap();
    block_on(test(Archive::directory(&directory.path().join("new/archive"))));
    block_on(test(Mock::start().archive()));
}

/// Options with which a writer would wait longer than any test runs.
fn patient() -> WriterOptions {
    WriterOptions {
        takeover_after: Duration::from_secs(3600),
        ..hasty()
    }
}

async fn replace(archive: &Archive, name: &str, object: &Bytes) {
    archive.objects.delete(name).await.unwrap();
    assert!(archive.objects.create(name, object).await.unwrap());
}

async fn firsts(archive: &Archive) -> Vec<u64> {
    let checkpoints = archive.catalog().await.unwrap().checkpoints;
    checkpoints.iter().map(|checkpoint| checkpoint.first).collect()
}

#[test]
fn a_writer_resumes_at_once_after_a_clean_stop() {
    on_both_storages(async |archive| {
        assert_eq!(archive.catalog().await.err(), Some(Error::NoArchive));
        let mut writer = archive.writer(CLUSTER, patient()).await.unwrap();
        assert_eq!((writer.resumed(), writer.next()), (None, 1));
        append(&mut writer, "a", 20).await.unwrap();
        append(&mut writer, "b", 10).await.unwrap();
        writer.close().await.unwrap();

        let mut writer = archive.writer(CLUSTER, patient()).await.unwrap();
        assert_eq!((writer.resumed(), writer.time_ms()), (Some("b".into()), 20));
        assert_eq!(append(&mut writer, "c", 30).await, Ok(4));
        assert_eq!(read(&archive, 1).await, "a|b||c");
    });
}

#[test]
fn a_second_writer_yields_to_a_live_one() {
    on_both_storages(async |archive| {
        let mut first = archive.writer(CLUSTER, hasty()).await.unwrap();
        append(&mut first, "a", 1).await.unwrap();
        let second = tokio::spawn(async move { archive.writer(CLUSTER, patient()).await.err() });
        while !second.is_finished() {
            append(&mut first, "a", 1).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(second.await.unwrap(), Some(Error::OtherWriter));
    });
}

#[test]
fn a_silent_writer_is_replaced_and_fenced() {
    on_both_storages(async |archive| {
        let mut old = archive.writer(CLUSTER, hasty()).await.unwrap();
        append(&mut old, "a", 1).await.unwrap();
        let mut new = archive.writer(CLUSTER, hasty()).await.unwrap();
        assert_eq!(new.resumed().unwrap(), "a");
        append(&mut new, "b", 2).await.unwrap();
        assert_eq!(append(&mut old, "b", 2).await, Err(Error::OtherWriter));
        assert_eq!(old.close().await, Err(Error::OtherWriter));
        append(&mut new, "c", 3).await.unwrap();
        assert_eq!(read(&archive, 1).await, "a|b|c");
    });
}

#[test]
fn another_clusters_archive_and_foreign_files_are_left_alone() {
    on_both_storages(async |archive| {
        archive.writer(CLUSTER, hasty()).await.unwrap();
        let refusal = archive.writer(ClusterId(8), hasty()).await.err();
        assert!(matches!(
            refusal,
            Some(Error::OtherCluster { archive: CLUSTER, .. })
        ));
        assert_eq!(archive.catalog().await.unwrap().cluster, CLUSTER);

        archive.objects.delete("identity").await.unwrap();
        archive.objects.create("notes", &Bytes::from("x")).await.unwrap();
        let refusal = archive.writer(CLUSTER, hasty()).await.err();
        assert_eq!(refusal, Some(Error::NotEmpty { name: "notes".into() }));
    });
}

#[test]
fn missing_damaged_misplaced_and_foreign_pieces_are_named() {
    on_both_storages(async |archive| {
        let twin = Mock::start().archive();
        for archive in [&archive, &twin] {
            let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
            for text in ["a", "b", "c", "d", "e", "f", "g"] {
                append(&mut writer, text, 1).await.unwrap();
            }
        }
        let object = async |archive: &Archive, number| {
            archive.objects.get(&piece_name(number)).await.unwrap().unwrap()
        };
        archive.objects.delete(&piece_name(2)).await.unwrap();
        replace(&archive, &piece_name(3), &object(&archive, 3).await.slice(..90)).await;
        replace(&archive, &piece_name(4), &object(&archive, 1).await).await;
        replace(&archive, &piece_name(6), &object(&twin, 6).await).await;
        assert_eq!(
            read(&archive, 1).await.replace("pieces/000000000/", ""),
            "a|002 is missing|003 is damaged: its checksum is wrong|\
             004 is damaged: it was written under another name|e|\
             006 is damaged: it does not continue the piece before it|g"
        );
    });
}

#[test]
fn a_writer_starts_anew_after_a_lost_last_piece() {
    on_both_storages(async |archive| {
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        append(&mut writer, "a", 5).await.unwrap();
        append(&mut writer, "b", 6).await.unwrap();
        writer.checkpoint(1, 6).await.unwrap();
        archive.objects.delete(&piece_name(2)).await.unwrap();

        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        assert_eq!(
            (writer.resumed(), writer.time_ms(), writer.wants_checkpoint()),
            (None, 5, true)
        );
        append(&mut writer, "c", 7).await.unwrap();
        assert_eq!(read(&archive, 1).await, "a|pieces/000000000/002 is missing|c");
    });
}

#[test]
fn pruning_keeps_what_the_oldest_retained_time_needs_and_removes_orphans() {
    on_both_storages(async |archive| {
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        append(&mut writer, "abandoned base", 0).await.unwrap();
        for (text, time_ms) in [("a", 5000), ("b", 5500), ("c", 5900)] {
            let first = append(&mut writer, text, time_ms).await.unwrap();
            writer.pruned().await;
            writer.checkpoint(first, time_ms).await.unwrap();
        }
        append(&mut writer, "d", 6499).await.unwrap();
        writer.pruned().await;
        assert_eq!(firsts(&archive).await, [2, 3, 4]);
        assert_eq!(read(&archive, 1).await, "pieces/000000000/001 is missing|a|b|c|d");

        archive
            .objects
            .create(&piece_name(1), &Bytes::from("orphan"))
            .await
            .unwrap();
        append(&mut writer, "e", 6500).await.unwrap();
        writer.pruned().await;
        assert_eq!(firsts(&archive).await, [3, 4]);
        assert_eq!(archive.list_pieces(0).await.unwrap(), [3, 4, 5, 6]);

        archive.objects.delete(&checkpoint_name(4)).await.unwrap();
        append(&mut writer, "f", 9000).await.unwrap();
        writer.pruned().await;
        assert_eq!(read(&archive, 3).await, "b|c|d|e|f");
    });
}

#[test]
fn a_cluster_clock_in_the_future_prunes_nothing() {
    on_both_storages(async |archive| {
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        for time_ms in [1 << 50, 2 << 50, 3 << 50] {
            let first = append(&mut writer, "a", time_ms).await.unwrap();
            writer.pruned().await;
            writer.checkpoint(first, time_ms).await.unwrap();
        }
        assert_eq!(firsts(&archive).await, [1, 2, 3]);
    });
}

#[test]
fn new_bases_are_wanted_when_the_log_outweighs_the_old_ones_or_they_expire() {
    let directory = tempfile::tempdir().unwrap();
    let archive = Archive::directory(directory.path());
    block_on(async {
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        assert!(writer.wants_checkpoint());
        append(&mut writer, "a", 1000).await.unwrap();
        writer.checkpoint(1, 1000).await.unwrap();
        append(&mut writer, "b", 2000).await.unwrap();
        assert!(!writer.wants_checkpoint());
        append(&mut writer, "c", 2001).await.unwrap();
        assert!(writer.wants_checkpoint());
        writer.checkpoint(3, 2001).await.unwrap();

        let mut noise = vec![0; 1 << 20];
        let mut random = Rng::new(1);
        noise.fill_with(|| random.next_u64() as u8);
        let records = vec![Bytes::from(noise); 33];
        writer.append(&records, b"d", 2002).await.unwrap();
        assert!(!writer.wants_checkpoint());
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        writer.append(&records, b"e", 2003).await.unwrap();
        assert!(writer.wants_checkpoint());
    });
}

#[test]
fn a_directory_is_private_loses_its_leftovers_and_is_not_made_again() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("archive");
    let archive = Archive::directory(&root);
    block_on(async {
        append(&mut archive.writer(CLUSTER, hasty()).await.unwrap(), "a", 1)
            .await
            .unwrap();
        for name in ["", "identity", "pieces", "pieces/000000000/001"] {
            assert_eq!(
                fs::metadata(root.join(name)).unwrap().permissions().mode() & 0o77,
                0
            );
        }
        fs::write(root.join(".unfinished/torn"), "x").unwrap();
        fs::create_dir(root.join("pieces/000000001")).unwrap();
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        assert_eq!(writer.next(), 2);
        assert!(!root.join(".unfinished/torn").exists());

        fs::remove_dir_all(&root).unwrap();
        let error = append(&mut writer, "b", 2).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "cannot write pieces/000000000/002: the directory is gone"
        );
        assert!(!root.exists());
    });
}

#[test]
fn a_forgotten_retention_shortens_nothing_even_if_none_is_recorded() {
    const DAY_MS: u64 = 86_400_000;
    let keeping = |days: Option<u64>| WriterOptions {
        retention: days.map(|days| Duration::from_millis(days * DAY_MS)),
        ..hasty()
    };
    for (is_recorded, days) in [(true, 90), (false, 81)] {
        on_both_storages(async |archive| {
            let mut writer = archive.writer(CLUSTER, keeping(Some(90))).await.unwrap();
            writer.link.settings.take_if(|_| !is_recorded);
            let now_ms = writer.now().wall_ms - 60_000;
            for time_ms in [now_ms - 80 * DAY_MS, now_ms - 40 * DAY_MS] {
                let first = append(&mut writer, "a", time_ms).await.unwrap();
                writer.pruned().await;
                writer.checkpoint(first, time_ms).await.unwrap();
            }
            for (given, days, kept) in [(None, days, &[1, 2][..]), (Some(3), 3, &[2]), (None, 3, &[2])] {
                let mut writer = archive.writer(CLUSTER, keeping(given)).await.unwrap();
                append(&mut writer, "b", now_ms).await.unwrap();
                writer.pruned().await;
                assert_eq!(writer.settings().retention_ms, days * DAY_MS);
                assert_eq!(firsts(&archive).await, kept);
            }
        });
    }
}
