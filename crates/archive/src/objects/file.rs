//! A single file in a bucket, such as a backup. It is moved in parts, so that memory is bounded and a failure repeats
//! only one part.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;

use super::s3::Bucket;
use super::{Backend, Objects, S3Options};
use crate::Error;

const PART_BYTES: u64 = 16 << 20;
/// S3's limit for one upload.
const PARTS_MAX: u64 = 10_000;

/// A handle to one object, which need not exist. Its methods block their thread while they use the local file.
pub struct BucketFile {
    objects: Objects,
    bucket: Arc<Bucket>,
    pub(crate) part_bytes: u64,
}

impl BucketFile {
    /// Checks the options and makes a handle. It sends no request.
    pub fn open(bucket: &str, key: &str, options: &S3Options) -> Result<Self, Error> {
        if key.is_empty() {
            return Err(Error::Options(format!(
                "name a file in the bucket, such as s3://{bucket}/monday.backup"
            )));
        }
        let bucket = Arc::new(Bucket::new(bucket, key, options)?);
        Ok(Self {
            objects: Objects::new(Backend::S3(bucket.clone())),
            bucket,
            part_bytes: PART_BYTES,
        })
    }

    /// Finds out whether an upload would be allowed, without changing the object.
    pub async fn check_writable(&self) -> Result<(), Error> {
        self.bucket.abort_upload(&self.begin_upload().await?).await;
        Ok(())
    }

    /// Replaces the object by this file, atomically.
    pub async fn upload(&self, file: &File) -> Result<(), Error> {
        let upload = self.begin_upload().await?;
        let result = self.upload_parts(&upload, file).await;
        if result.is_err() {
            self.bucket.abort_upload(&upload).await;
        }
        result
    }

    async fn begin_upload(&self) -> Result<String, Error> {
        self.objects
            .retry("write", "the file", || self.bucket.begin_upload())
            .await
    }

    async fn upload_parts(&self, upload: &str, file: &File) -> Result<(), Error> {
        let size = file.metadata().map_err(local)?.len();
        let (part_bytes, mut parts) = (self.part_bytes.max(size.div_ceil(PARTS_MAX)), Vec::new());
        for (number, offset) in (0..size).step_by(part_bytes as usize).enumerate() {
            let mut part = vec![0; part_bytes.min(size - offset) as usize];
            file.read_exact_at(&mut part, offset).map_err(local)?;
            let part = Bytes::from(part);
            let attempt = || self.bucket.upload_part(upload, number, part.clone());
            parts.push(self.objects.retry("write", "the file", attempt).await?);
        }
        let attempt = || self.bucket.complete_upload(upload, parts.clone(), size);
        self.objects.retry("complete", "the file", attempt).await
    }

    /// Copies the object to an unnamed temporary file. `None` if there is no such object.
    pub async fn download(&self) -> Result<Option<File>, Error> {
        let Some(version) = self
            .objects
            .retry("find", "the file", || self.bucket.head(""))
            .await?
        else {
            return Ok(None);
        };
        let mut file = tempfile::tempfile().map_err(local)?;
        for offset in (0..version.size).step_by(self.part_bytes as usize) {
            let attempt = || {
                self.bucket
                    .get_range(&version, offset..version.size.min(offset + self.part_bytes))
            };
            file.write_all(&self.objects.retry("read", "the file", attempt).await?)
                .map_err(local)?;
        }
        file.rewind().map_err(local)?;
        Ok(Some(file))
    }
}

fn local(error: io::Error) -> Error {
    Error::Storage {
        action: "keep the file in TMPDIR".to_owned(),
        cause: error.to_string(),
    }
}
