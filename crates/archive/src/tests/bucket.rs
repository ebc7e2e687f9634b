//! Buckets that are slow, full or gone, wrong options, and the number of requests.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use bytes::Bytes;
use quorate_random::Rng;

use super::mock::{Mishap, Mock};
use super::{CLUSTER, append, block_on, hasty, read};
use crate::format::piece_name;
use crate::{Archive, BucketFile, Destination, Error, S3Options, WriterOptions};

fn open(options: &S3Options) -> Result<Archive, Error> {
    Archive::open(&"s3://b/a".parse().unwrap(), options)
}

#[test]
fn destinations_are_directories_or_prefixes_in_buckets() {
    let parse = |text: &str| match text.parse() {
        Ok(Destination::Directory(path)) => format!("directory {}", path.display()),
        Ok(bucket) => bucket.to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(parse("s3://b/x/y/"), "s3://b/x/y");
    assert_eq!(parse("S3://b"), "s3://b");
    assert_eq!(parse("./s3://b"), "directory ./s3://b");
    assert_eq!(parse("s3:///x"), "`` is not the name of a bucket");
    assert_eq!(parse("s3://a b"), "`a b` is not the name of a bucket");
    assert!(parse("gs://b").ends_with("not at gs://"));
}

#[test]
fn without_keys_no_credentials_are_fetched_unless_the_option_is_given() {
    let mock = Mock::start();
    mock.state().refusal = Some(("", 400, "Unknown"));
    let mut options = mock.options();
    for variables in [2, 1] {
        options.variables.truncate(variables);
        let error = open(&options).err().unwrap().to_string();
        assert!(error.contains("AWS_ACCESS_KEY_ID") && error.contains("--s3-instance-credentials"));
    }
    assert_eq!(mock.state().requests, [""; 0]);

    assert_eq!(
        options.variables,
        [("AWS_METADATA_ENDPOINT".to_owned(), mock.url.clone())]
    );
    options.instance_credentials = true;
    let mut archive = open(&options).unwrap();
    archive.objects.retry_for = Duration::ZERO;
    assert!(block_on(archive.catalog()).is_err());
    assert_eq!(mock.state().requests[0], "PUT /latest/api/token");
}

#[test]
fn invalid_options_are_refused_before_any_request() {
    let mock = Mock::start();
    let empty = tempfile::NamedTempFile::new().unwrap();
    let refusal = |change: &dyn Fn(&mut S3Options)| {
        let mut options = mock.options();
        change(&mut options);
        open(&options).err().unwrap().to_string()
    };
    assert!(refusal(&|options| options.variables[1].1.push('\n')).contains("line break"));
    assert!(refusal(&|options| options.region = Some("a/b".into())).contains("not the name of a region"));
    assert!(refusal(&|options| options.ca_file = Some(empty.path().into())).contains("no certificate"));
    for endpoint in ["127.0.0.1:9", "http://127.0.0.1:9/a b", "http://127.0.0.1:99999"] {
        assert!(refusal(&|options| options.endpoint = Some(endpoint.into())).contains("must be a URL"));
    }
}

#[test]
fn uploads_that_hang_fail_or_lose_their_answer_are_stored_once() {
    let mock = Mock::start();
    let options = S3Options {
        timeout: Some(Duration::from_millis(500)),
        ..mock.options()
    };
    block_on(async {
        let mut writer = open(&options)
            .unwrap()
            .writer(CLUSTER, WriterOptions::default())
            .await
            .unwrap();
        let mishaps = [
            Mishap::Hang,
            Mishap::Fail(503),
            Mishap::Fail(409),
            Mishap::LoseAnswer,
        ];
        mock.state().mishaps.extend(mishaps);
        assert_eq!(append(&mut writer, "a", 1).await, Ok(1));
        assert!(mock.state().mishaps.is_empty());
        assert_eq!(append(&mut writer, "b", 2).await, Ok(2));
        assert_eq!(read(&mock.archive(), 1).await, "a|b");
    });
}

#[test]
fn closing_completes_an_append_that_was_interrupted() {
    let mock = Mock::start();
    block_on(async {
        let archive = mock.archive();
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        mock.state().mishaps.push_back(Mishap::LoseAnswer);
        let cut_off = tokio::time::timeout(Duration::from_millis(200), append(&mut writer, "a", 1));
        assert!(cut_off.await.is_err());
        writer.close().await.unwrap();
        assert_eq!(read(&archive, 1).await, "a|");
        assert_eq!(
            archive.writer(CLUSTER, hasty()).await.unwrap().resumed().unwrap(),
            "a"
        );
    });
}

#[test]
fn a_bucket_that_is_full_forbidden_or_gone_is_named_and_the_archive_resumes() {
    for (status, code, cause) in [
        (507, "StorageFull", "the server answers StorageFull"),
        (403, "AccessDenied", "the server answers AccessDenied"),
        (404, "NoSuchBucket", "the bucket does not exist"),
    ] {
        let mock = Mock::start();
        block_on(async {
            let archive = mock.archive();
            let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
            append(&mut writer, "a", 1).await.unwrap();
            mock.state().refusal = Some(("", status, code));
            let error = append(&mut writer, "b", 2).await.unwrap_err();
            assert_eq!(
                error.to_string(),
                format!("cannot write pieces/000000000/002: {cause}")
            );
            if status != 507 {
                let error = archive.catalog().await.unwrap_err();
                assert_eq!(error.to_string(), format!("cannot read identity: {cause}"));
            }

            mock.state().refusal = None;
            let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
            append(&mut writer, "c", 3).await.unwrap();
            assert_eq!(read(&archive, 1).await, "a|c");
        });
    }
}

#[test]
fn a_writer_notices_that_its_bucket_was_emptied() {
    let mock = Mock::start();
    block_on(async {
        let options = WriterOptions {
            check_every: Duration::ZERO,
            ..hasty()
        };
        let mut writer = mock.archive().writer(CLUSTER, options).await.unwrap();
        append(&mut writer, "a", 1).await.unwrap();
        mock.state().objects.clear();
        let error = append(&mut writer, "b", 2).await.unwrap_err();
        assert_eq!(error.to_string(), "pieces/000000000/001 is missing");
        assert!(mock.state().objects.is_empty());
    });
}

#[test]
fn a_server_without_conditional_writes_is_refused() {
    let mock = Mock::start();
    mock.state().ignores_conditions = true;
    let refusal = block_on(mock.archive().writer(CLUSTER, hasty())).err();
    assert_eq!(refusal, Some(Error::NoConditionalWrites));
}

#[test]
fn an_append_is_one_request_and_a_start_does_not_list_old_pieces() {
    let mock = Mock::start();
    block_on(async {
        let archive = mock.archive();
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        mock.state().requests.clear();
        append(&mut writer, "a", 1).await.unwrap();
        assert_eq!(mock.state().requests, ["PUT /b/a/pieces/000000000/001"]);

        for folder in 1..=50 {
            mock.state()
                .objects
                .insert(format!("a/pieces/{folder:09}/999"), Vec::new());
        }
        mock.state().requests.clear();
        assert_eq!(archive.writer(CLUSTER, hasty()).await.unwrap().next(), 51_000);
        let listings = mock
            .state()
            .requests
            .iter()
            .filter(|request| request.contains("list-type"))
            .count();
        assert_eq!(listings, 3);
    });
}

#[test]
fn a_bucket_that_forbids_deleting_is_still_written() {
    let mock = Mock::start();
    mock.state().refusal = Some(("DELETE", 403, "AccessDenied"));
    block_on(async {
        let archive = mock.archive();
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        for (text, time_ms) in [("a", 2000), ("b", 4000), ("c", 6000)] {
            let first = append(&mut writer, text, time_ms).await.unwrap();
            writer.checkpoint(first, time_ms).await.unwrap();
        }
        while !mock
            .state()
            .requests
            .iter()
            .any(|request| request.starts_with("DELETE"))
        {
            append(&mut writer, "", 6000).await.unwrap();
        }
        append(&mut writer, "d", 6000).await.unwrap();
        assert_eq!(read(&archive, 1).await.replace('|', ""), "abcd");
    });
}

#[test]
fn a_reader_outlasts_throttling_and_errors_of_a_server_that_has_answered() {
    let reads = [("", 503, "SlowDown"), ("GET /b/a/pieces", 500, "InternalError")].map(|refusal| {
        let mock = Mock::start();
        block_on(async { append(&mut mock.archive().writer(CLUSTER, hasty()).await?, "a", 1).await })
            .unwrap();
        mock.state().refusal = Some(refusal);
        let archive = mock.archive();
        (mock, std::thread::spawn(move || block_on(read(&archive, 1))))
    });
    std::thread::sleep(Duration::from_secs(5));
    reads.iter().for_each(|(mock, _)| mock.state().refusal = None);
    assert_eq!(reads.map(|(_, read)| read.join().unwrap()), ["a", "a"]);
}

#[test]
fn uploads_have_the_checksum_that_object_lock_needs_unless_it_is_turned_off() {
    let mock = Mock::start();
    mock.state().has_object_lock = true;
    let write = |options: &S3Options| {
        block_on(async { append(&mut open(options)?.writer(CLUSTER, hasty()).await?, "a", 1).await })
    };
    let mut options = mock.options();
    assert_eq!(write(&options), Ok(1));
    options
        .variables
        .push(("AWS_CHECKSUM_ALGORITHM".into(), "none".into()));
    assert!(
        write(&options)
            .unwrap_err()
            .to_string()
            .contains("InvalidRequest")
    );
}

#[test]
fn a_listing_may_have_many_slow_pages_and_skips_what_precedes_the_newest_checkpoint() {
    let mock = Mock::start();
    let options = S3Options {
        timeout: Some(Duration::from_secs(1)),
        ..mock.options()
    };
    block_on(async {
        let archive = open(&options).unwrap();
        archive.writer(CLUSTER, hasty()).await.unwrap();
        mock.state()
            .objects
            .insert(format!("a/{}", piece_name(4_998)), Vec::new());
        mock.state().empty_pages = (22, Duration::from_millis(50));
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        for number in 4_999..=5_002 {
            assert_eq!(append(&mut writer, "a", 1).await, Ok(number));
        }
        writer.checkpoint(4_999, 1).await.unwrap();
        mock.state().requests.clear();
        assert_eq!(archive.catalog().await.unwrap().last, 5_002);
        assert!(!mock.state().requests.concat().contains("continuation-token"));

        // The search for missing pieces continues where it has stopped, also in another folder.
        archive.objects.delete(&piece_name(4_999)).await.unwrap();
        for is_found in [false, true] {
            writer.check_more(2).await.unwrap();
            assert_eq!(writer.wants_checkpoint(), is_found);
        }
    });
}

#[test]
fn only_small_pieces_are_read_far_ahead() {
    let (mock, mut random) = (Mock::start(), Rng::new(1));
    let large = Bytes::from_iter((0..600_000).map(|_| random.next_u64() as u8));
    let records = |number| [large.slice(..if number == 70 { large.len() } else { number })];
    block_on(async {
        let archive = mock.archive();
        let mut writer = archive.writer(CLUSTER, hasty()).await.unwrap();
        for number in 1..=80 {
            writer.append(&records(number), b"", 1).await.unwrap();
        }
        let mut reader = archive.reader(&archive.catalog().await.unwrap(), 1);
        for number in 1..=80 {
            assert!(
                reader.next().await.unwrap().unwrap().records == records(number),
                "{number}"
            );
        }
        assert_eq!(reader.next().await, Ok(None));
    });
    // The first request for the large piece was made far ahead, and dropped at its size.
    let requests = mock.state().requests.concat();
    assert_eq!(
        [69, 70].map(|number| requests
            .matches(&format!("GET /b/a/{}", piece_name(number)))
            .count()),
        [1, 2]
    );
}

#[test]
fn a_file_is_moved_in_parts_and_a_failed_upload_keeps_the_old_one() {
    let mock = Mock::start();
    mock.state().has_object_lock = true;
    let mut object = BucketFile::open("b", "a/monday", &mock.options()).unwrap();
    object.part_bytes = 4;
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"0123456789").unwrap();
    block_on(async {
        assert!(object.download().await.unwrap().is_none());
        mock.state().mishaps.push_back(Mishap::Fail(503));
        object.upload(&file).await.unwrap();
        object.check_writable().await.unwrap();

        file.write_all(b"more").unwrap();
        mock.state().refusal = Some(("PUT /b/a/monday?partNumber=3", 403, "AccessDenied"));
        assert!(object.upload(&file).await.is_err());
        assert!(mock.state().parts.is_empty());
        let mut text = String::new();
        object
            .download()
            .await
            .unwrap()
            .unwrap()
            .read_to_string(&mut text)
            .unwrap();
        assert_eq!(text, "0123456789");
    });
}
