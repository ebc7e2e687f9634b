//! Tests of the archive's storage, on directories and on a mock of S3 that can be told to fail.

mod bucket;
mod format;
mod mock;
mod sequence;

use std::time::Duration;

use bytes::Bytes;
use quorate_storage::ClusterId;

use crate::{Archive, Error, S3Options, Writer, WriterOptions};

const CLUSTER: ClusterId = ClusterId(7);

impl mock::Mock {
    fn options(&self) -> S3Options {
        S3Options {
            endpoint: Some(self.url.clone()),
            variables: self.variables(),
            ..S3Options::default()
        }
    }

    fn archive(&self) -> Archive {
        Archive::open(&"s3://b/a".parse().unwrap(), &self.options()).unwrap()
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(work)
}

/// Options with which a writer takes over at once, gives up soon, and keeps one second.
fn hasty() -> WriterOptions {
    WriterOptions {
        retention: Some(Duration::from_secs(1)),
        retry_for: Duration::ZERO,
        takeover_after: Duration::ZERO,
        ..WriterOptions::default()
    }
}

/// Appends a piece whose only record, and whose state, is `text`.
async fn append(writer: &mut Writer, text: &'static str, time_ms: u64) -> Result<u64, Error> {
    writer
        .append(&[Bytes::from(text)], text.as_bytes(), time_ms)
        .await
}

/// The records and errors of all pieces from `first` on, separated by `|`.
async fn read(archive: &Archive, first: u64) -> String {
    let mut reader = archive.reader(&archive.catalog().await.unwrap(), first);
    let mut found = Vec::new();
    while let Some(piece) = reader.next().await.transpose() {
        found.push(match piece {
            Ok(piece) => String::from_utf8(piece.records.concat()).unwrap(),
            Err(error) => error.to_string(),
        });
    }
    found.join("|")
}
