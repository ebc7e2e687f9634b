//! Named objects that are written once, in a directory or an S3 bucket. Failed requests are retried here, so every
//! error that leaves this module is final.
//!
//! `directory` and `s3` are the two backends. `file` moves a single large file, such as a backup, to and from a
//! bucket.

mod directory;
mod file;
mod s3;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use backon::{ExponentialBuilder, Retryable as _};
use bytes::Bytes;
use tokio::task::JoinError;

use crate::Error;
use crate::format::OBJECT_BYTES_MAX;
use directory::Directory;
pub use file::BucketFile;
use s3::Bucket;
pub use s3::S3Options;

/// How long a request is retried until the storage has answered one, so that a wrong endpoint is reported at once.
const RETRY_BRIEFLY: Duration = Duration::from_secs(3);
/// The default for a bucket from then on. A restore that gives up has to begin again.
const RETRY_BUCKET: Duration = Duration::from_secs(300);
/// An attempt that timed out has used up the time for retries, and still deserves some.
const ATTEMPTS_MIN: u32 = 3;
const PAUSES: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(50))
    .with_max_delay(Duration::from_secs(5))
    .without_max_times();

/// The storage of one archive. Names are relative to the archive, with `/` between folders.
#[derive(Clone)]
pub(crate) struct Objects {
    backend: Backend,
    pub(crate) retry_for: Duration,
    has_answered: Arc<AtomicBool>,
}

/// A page of a listing.
struct Listed {
    names: Vec<String>,
    /// The token of the next page, if there is one.
    next: Option<String>,
}

#[derive(Clone)]
enum Backend {
    Directory(Directory),
    S3(Arc<Bucket>),
}

/// Why one attempt has failed.
enum Fault {
    /// It may work later: a timeout, a server's error, a full disk.
    Transient(String),
    /// The server is the right one, and asks for fewer requests.
    Throttled(String),
    /// A retry would not help: access is denied, or the bucket is gone.
    Permanent(String),
}

impl Objects {
    fn new(backend: Backend) -> Self {
        let retry_for = match backend {
            Backend::Directory(_) => RETRY_BRIEFLY,
            Backend::S3(_) => RETRY_BUCKET,
        };
        Self {
            backend,
            retry_for,
            has_answered: Arc::default(),
        }
    }

    pub(crate) fn directory(path: &Path) -> Self {
        Self::new(Backend::Directory(Directory::new(path)))
    }

    pub(crate) fn s3(bucket: &str, prefix: &str, options: &S3Options) -> Result<Self, Error> {
        Ok(Self::new(Backend::S3(Arc::new(Bucket::new(
            bucket, prefix, options,
        )?))))
    }

    /// Makes the archive's directory if it is absent. A bucket must exist.
    pub(crate) async fn prepare(&self) -> Result<(), Error> {
        let Backend::Directory(directory) = &self.backend else {
            return Ok(());
        };
        self.retry("make", "the directory", || directory.prepare()).await
    }

    /// Deletes the unfinished files that earlier writers have left. Uploads to a bucket leave none.
    pub(crate) async fn delete_unfinished(&self) -> Result<(), Error> {
        let Backend::Directory(directory) = &self.backend else {
            return Ok(());
        };
        self.retry("delete", "unfinished files", || directory.delete_unfinished())
            .await
    }

    /// Reads an object. One that is too large to be valid comes back empty, which its decoder reports as damage.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.get_up_to(name, OBJECT_BYTES_MAX).await
    }

    /// Reads an object. It comes back empty if it is larger than `bytes_max`.
    pub(crate) async fn get_up_to(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Error> {
        self.retry("read", name, || self.backend.get(name, bytes_max))
            .await
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool, Error> {
        self.retry("find", name, || self.backend.exists(name)).await
    }

    /// Writes an object, atomically and durably, unless the name is taken. Returns whether it has.
    pub(crate) async fn create(&self, name: &str, object: &Bytes) -> Result<bool, Error> {
        self.retry("write", name, || self.backend.create(name, object))
            .await
    }

    /// Like [`Objects::create`], but returns whether the name has these bytes afterwards. So an attempt whose answer
    /// was lost is not mistaken for another writer's.
    pub(crate) async fn claim(&self, name: &str, object: &Bytes) -> Result<bool, Error> {
        let attempt = || async move {
            if self.backend.create(name, object).await? {
                return Ok(true);
            }
            match self.backend.get(name, OBJECT_BYTES_MAX).await? {
                Some(found) => Ok(found == *object),
                None => Err(Fault::Transient("another write of it is under way".to_owned())),
            }
        };
        self.retry("write", name, attempt).await
    }

    /// The names of the objects and folders directly in a folder, without that folder's name. Those up to the
    /// object `after` may be left out. Each page has its own time limit and retries.
    pub(crate) async fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<String>, Error> {
        let shown = if folder.is_empty() { "the archive" } else { folder };
        let (mut names, mut token) = (Vec::new(), None::<String>);
        loop {
            let page = self
                .retry("list", shown, || {
                    self.backend.list(folder, after, token.as_deref())
                })
                .await?;
            names.extend(page.names);
            token = page.next;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// The names in a folder that are numbers of this many digits, in ascending order.
    pub(crate) async fn list_numbers(
        &self,
        folder: &str,
        after: Option<&str>,
        digits: usize,
    ) -> Result<Vec<u64>, Error> {
        let mut names = self.list(folder, after).await?;
        names.retain(|name| name.len() == digits && name.bytes().all(|byte| byte.is_ascii_digit()));
        names.sort_unstable();
        names.dedup();
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Deletes an object if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), Error> {
        self.retry("delete", name, || self.backend.delete(name)).await
    }

    /// Deletes a folder if it is empty.
    pub(crate) async fn delete_folder(&self, name: &str) -> Result<(), Error> {
        self.retry("delete", name, || self.backend.delete_folder(name))
            .await
    }

    async fn retry<T, F>(&self, verb: &str, name: &str, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let (begun, mut attempts) = (Instant::now(), 0);
        let may_pass = |fault: &Fault| {
            attempts += 1;
            let is_throttled = matches!(fault, Fault::Throttled(_));
            let has_answered = self.has_answered.fetch_or(is_throttled, Ordering::Relaxed) || is_throttled;
            let limit = if has_answered {
                self.retry_for
            } else {
                self.retry_for.min(RETRY_BRIEFLY)
            };
            !matches!(fault, Fault::Permanent(_)) && (attempts < ATTEMPTS_MIN || begun.elapsed() < limit)
        };
        let warn =
            |fault: &Fault, _| tracing::warn!(error = %fault.cause(), "cannot {verb} {name}; trying again");
        let result = attempt.retry(PAUSES).when(may_pass).notify(warn).await;
        self.has_answered.fetch_or(result.is_ok(), Ordering::Relaxed);
        result.map_err(|fault| Error::Storage {
            action: format!("{verb} {name}"),
            cause: fault.cause().to_owned(),
        })
    }
}

impl Fault {
    fn cause(&self) -> &str {
        let (Self::Transient(cause) | Self::Throttled(cause) | Self::Permanent(cause)) = self;
        cause
    }
}

impl Backend {
    async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Fault> {
        match self {
            Self::Directory(directory) => directory.get(name, bytes_max).await,
            Self::S3(bucket) => bucket.get(name, bytes_max).await,
        }
    }

    async fn exists(&self, name: &str) -> Result<bool, Fault> {
        match self {
            Self::Directory(directory) => directory.exists(name).await,
            Self::S3(bucket) => Ok(bucket.head(name).await?.is_some()),
        }
    }

    async fn create(&self, name: &str, object: &Bytes) -> Result<bool, Fault> {
        match self {
            Self::Directory(directory) => directory.create(name, object.clone()).await,
            Self::S3(bucket) => bucket.create(name, object.clone()).await,
        }
    }

    async fn list(&self, folder: &str, after: Option<&str>, token: Option<&str>) -> Result<Listed, Fault> {
        match self {
            Self::Directory(directory) => Ok(Listed {
                names: directory.list(folder).await?,
                next: None,
            }),
            Self::S3(bucket) => bucket.list(folder, after, token).await,
        }
    }

    async fn delete(&self, name: &str) -> Result<(), Fault> {
        match self {
            Self::Directory(directory) => directory.delete(name).await,
            Self::S3(bucket) => bucket.delete(name).await,
        }
    }

    async fn delete_folder(&self, name: &str) -> Result<(), Fault> {
        match self {
            Self::Directory(directory) => directory.delete_folder(name).await,
            // In S3 a folder ends with its last object.
            Self::S3(_) => Ok(()),
        }
    }
}

/// The result of a task that nobody has aborted. Its panic goes on in the caller.
pub(crate) fn joined<T>(result: Result<T, JoinError>) -> T {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
