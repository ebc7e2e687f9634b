//! Stores an archive's objects, or a single large file such as a backup, in an S3 bucket, through `object_store`.
//!
//! Each method makes one attempt within a time limit. It classifies a failure as a transient, throttled or permanent
//! `Fault`, by which the parent module decides whether to retry.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, GetOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutMode,
    RetryConfig,
};

use super::{Fault, Listed};
use crate::Error;
use crate::destination::is_plain_name;

/// The time limit of a request without a large body.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A transfer that is slower than this many bytes a second counts as stuck.
const RATE_MIN: u64 = 128 << 10;
/// A page of a listing may take this many times the time limit: the server may have to skip many delete markers.
const LISTING_FACTOR: u32 = 9;
/// The error codes at which no retry helps. The library does not classify them for every kind of request.
const PERMANENT_CODES: [&str; 6] = [
    "AccessDenied",
    "InvalidAccessKeyId",
    "InvalidRequest",
    "NoSuchUpload",
    "NotImplemented",
    "SignatureDoesNotMatch",
];

/// How to reach a bucket. It has no `Debug`, because the variables hold secrets.
#[derive(Clone, Default)]
pub struct S3Options {
    /// The server's URL, if it is not Amazon's. It overrides the variables.
    pub endpoint: Option<String>,
    /// The bucket's region. It overrides the variables.
    pub region: Option<String>,
    /// A PEM file of the authorities to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Without keys in the variables, whether to ask for the credentials of the cloud instance, container or pod.
    pub instance_credentials: bool,
    /// Environment variables, such as `AWS_ACCESS_KEY_ID`. This crate does not read the process's own.
    pub variables: Vec<(String, String)>,
    /// The time limit of a request without a large body; 20 s by default.
    pub timeout: Option<Duration>,
}

pub(super) struct Bucket {
    store: AmazonS3,
    prefix: Path,
    timeout: Duration,
}

impl Bucket {
    pub(super) fn new(bucket: &str, prefix: &str, options: &S3Options) -> Result<Self, Error> {
        let mut builder = AmazonS3Builder::new();
        let is_no_checksum =
            |(name, value): &(String, String)| name == "AWS_CHECKSUM_ALGORITHM" && value == "none";
        // A bucket with Object Lock refuses an upload that has no checksum.
        if !options.variables.iter().any(is_no_checksum) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in options
            .variables
            .iter()
            .filter(|variable| !is_no_checksum(variable))
        {
            let is_set = name.starts_with("AWS_") && !value.is_empty();
            if is_set && let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_config(Key::S3Endpoint, endpoint);
        }
        if let Some(region) = &options.region {
            builder = builder.with_region(region);
        }
        check_credentials(&builder, options)?;
        let client = client_options(&builder, options)?;
        // The HTTP client takes the process's provider. An error means that there is one already.
        #[allow(
            deprecated,
            reason = "the other provider needs more than a C compiler to build"
        )]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // The library must not retry: the parent module does, for buckets and directories alike.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let builder = builder
            .with_bucket_name(bucket)
            .with_client_options(client)
            .with_retry(retry);
        // Not every S3 server has the request that deletes many objects.
        let store = builder.with_disable_bulk_delete(true).build();
        Ok(Self {
            store: store.map_err(|error| Error::Options(describe(&error)))?,
            prefix: Path::parse(prefix).map_err(|error| Error::Options(error.to_string()))?,
            timeout: options.timeout.unwrap_or(TIMEOUT),
        })
    }

    /// Reads an object; `None` if it does not exist. One that is larger than `bytes_max` is not downloaded and comes back
    /// empty, which its decoder reports as damage.
    pub(super) async fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Fault> {
        let Some(found) = if_present(self.in_time(0, self.store.get(&self.path(name))).await?)? else {
            return Ok(None);
        };
        if found.meta.size > bytes_max {
            return Ok(Some(Bytes::new()));
        }
        Ok(Some(self.in_time(found.meta.size, found.bytes()).await??))
    }

    pub(super) async fn head(&self, name: &str) -> Result<Option<ObjectMeta>, Fault> {
        if_present(self.in_time(0, self.store.head(&self.path(name))).await?)
    }

    /// Writes an object unless its name is taken, by a conditional PUT. Returns whether it was written.
    pub(super) async fn create(&self, name: &str, object: Bytes) -> Result<bool, Fault> {
        let (path, bytes) = (self.path(name), object.len() as u64);
        let request = self.store.put_opts(&path, object.into(), PutMode::Create.into());
        match self.in_time(bytes, request).await? {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// One page of a listing. With `after`, the server skips the keys up to that name.
    pub(super) async fn list(
        &self,
        folder: &str,
        after: Option<&str>,
        token: Option<&str>,
    ) -> Result<Listed, Fault> {
        let path = self.path(folder);
        let prefix = Some(format!("{path}/")).filter(|prefix| prefix != "/");
        let options = PaginatedListOptions {
            offset: after.map(|name| self.path(name).to_string()),
            delimiter: Some("/".into()),
            page_token: token.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        let request = self.store.list_paginated(prefix.as_deref(), options);
        let page = within(self.timeout * LISTING_FACTOR, request).await??;
        let (listed, next) = (page.result, page.page_token.filter(|next| !next.is_empty()));
        if next.is_some() && next.as_deref() == token {
            return Err(Fault::Permanent("the server repeats a page".to_owned()));
        }
        let objects = listed.objects.iter().map(|object| &object.location);
        // Consoles make an empty object with a folder's own name.
        let paths = objects
            .chain(&listed.common_prefixes)
            .filter(|found| **found != path);
        let names = paths.filter_map(Path::filename).map(str::to_owned).collect();
        Ok(Listed { names, next })
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Fault> {
        if_present(self.in_time(0, self.store.delete(&self.path(name))).await?).map(drop)
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Runs a request that transfers this many bytes, within a time limit.
    async fn in_time<T>(&self, bytes: u64, request: impl Future<Output = T>) -> Result<T, Fault> {
        within(self.timeout + Duration::from_secs(bytes / RATE_MIN), request).await
    }
}

/// Requests for a large object, whose key is the prefix itself.
impl Bucket {
    pub(super) async fn begin_upload(&self) -> Result<String, Fault> {
        Ok(self
            .in_time(0, self.store.create_multipart(&self.prefix))
            .await??)
    }

    pub(super) async fn upload_part(
        &self,
        upload: &str,
        number: usize,
        part: Bytes,
    ) -> Result<PartId, Fault> {
        let (upload, bytes) = (upload.to_owned(), part.len() as u64);
        let request = self.store.put_part(&self.prefix, &upload, number, part.into());
        Ok(self.in_time(bytes, request).await??)
    }

    pub(super) async fn complete_upload(
        &self,
        upload: &str,
        parts: Vec<PartId>,
        bytes: u64,
    ) -> Result<(), Fault> {
        let upload = upload.to_owned();
        // Some servers copy the parts now, though much faster than they were sent.
        self.in_time(
            bytes / 100,
            self.store.complete_multipart(&self.prefix, &upload, parts),
        )
        .await??;
        Ok(())
    }

    /// A failure is ignored: it only leaves parts for the bucket's lifecycle rules.
    pub(super) async fn abort_upload(&self, upload: &str) {
        let _ = self
            .in_time(0, self.store.abort_multipart(&self.prefix, &upload.to_owned()))
            .await;
    }

    pub(super) async fn get_range(&self, version: &ObjectMeta, range: Range<u64>) -> Result<Bytes, Fault> {
        let bytes = range.end - range.start;
        let options = GetOptions {
            if_match: version.e_tag.clone(),
            range: Some(range.into()),
            ..GetOptions::default()
        };
        match self
            .in_time(0, self.store.get_opts(&self.prefix, options))
            .await?
        {
            Err(object_store::Error::Precondition { .. } | object_store::Error::NotFound { .. }) => Err(
                Fault::Permanent("it was replaced or deleted meanwhile".to_owned()),
            ),
            found => Ok(self.in_time(bytes, found?.bytes()).await??),
        }
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = T>) -> Result<T, Fault> {
    let late = |_| Fault::Transient(format!("the server has not answered within {limit:?}"));
    tokio::time::timeout(limit, request).await.map_err(late)
}

/// Without keys the library would ask the network for credentials, which only the option allows.
fn check_credentials(builder: &AmazonS3Builder, options: &S3Options) -> Result<(), Error> {
    let [id, secret, token] =
        [Key::AccessKeyId, Key::SecretAccessKey, Key::Token].map(|key| builder.get_config_value(&key));
    if (id.is_none() || secret.is_none()) && !options.instance_credentials {
        return Err(Error::Options(
            "S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give \
             --s3-instance-credentials to use those of this cloud instance, container or pod"
                .to_owned(),
        ));
    }
    // The library panics at a value that cannot stand in a header.
    if [id, secret, token]
        .iter()
        .flatten()
        .any(|value| value.contains(char::is_control))
    {
        return Err(Error::Options(
            "an AWS key or session token has a control character, such as a line break at its end".to_owned(),
        ));
    }
    Ok(())
}

fn client_options(builder: &AmazonS3Builder, options: &S3Options) -> Result<ClientOptions, Error> {
    if let Some(region) = builder.get_config_value(&Key::Region)
        && !is_plain_name(&region)
    {
        return Err(Error::Options(format!("`{region}` is not the name of a region")));
    }
    let mut client = ClientOptions::new().with_timeout_disabled();
    let endpoint = [Key::S3Endpoint, Key::Endpoint]
        .iter()
        .find_map(|key| builder.get_config_value(key));
    if let Some(endpoint) = endpoint {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:/[]".contains(&byte);
        let is_valid = endpoint.bytes().all(is_plain) && reqwest::Url::parse(&endpoint).is_ok();
        match endpoint.split_once("://") {
            Some(("https", _)) if is_valid => {}
            // The system's authorities are not needed, so a system without any must not be an error.
            Some(("http", _)) if is_valid => {
                client = client
                    .with_allow_http(true)
                    .with_no_system_certificates(!options.instance_credentials);
            }
            _ => {
                return Err(Error::Options(
                    "the S3 endpoint must be a URL such as https://HOST:PORT".to_owned(),
                ));
            }
        }
    }
    if let Some(file) = &options.ca_file {
        let about = |problem: String| Error::Options(format!("{}: {problem}", file.display()));
        let pem = std::fs::read(file).map_err(|error| about(error.to_string()))?;
        let pem = quorate_text::without_mark(&pem).map_err(|why| about(why.to_owned()))?;
        let certificates = Certificate::from_pem_bundle(pem).unwrap_or_default();
        if certificates.is_empty() {
            return Err(about("it has no certificate in PEM format".to_owned()));
        }
        client = client.with_no_system_certificates(true);
        client = certificates
            .into_iter()
            .fold(client, ClientOptions::with_root_certificate);
    }
    Ok(client)
}

/// Separates a missing object from a missing bucket, which has the same status.
fn if_present<T>(result: object_store::Result<T>) -> Result<Option<T>, Fault> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error @ object_store::Error::NotFound { .. }) if !is_bucket_gone(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn is_bucket_gone(error: &object_store::Error) -> bool {
    has_code(error, "NoSuchBucket")
}

fn has_code(error: &object_store::Error, code: &str) -> bool {
    error.to_string().contains(&format!("<Code>{code}</Code>"))
}

/// Whether the status asks for fewer requests. The reply to HEAD has no body with a code.
fn is_throttled(error: &object_store::Error) -> bool {
    let text = error.to_string();
    ["status code: 429", "status code: 503"]
        .iter()
        .any(|status| text.contains(status))
}

impl From<object_store::Error> for Fault {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match error {
            _ if is_bucket_gone(&error) => Self::Permanent("the bucket does not exist".to_owned()),
            PermissionDenied { .. } | Unauthenticated { .. } => Self::Permanent(describe(&error)),
            _ if PERMANENT_CODES.iter().any(|code| has_code(&error, code)) => {
                Self::Permanent(describe(&error))
            }
            _ if has_code(&error, "SlowDown") || is_throttled(&error) => Self::Throttled(describe(&error)),
            _ => Self::Transient(describe(&error)),
        }
    }
}

/// One line: the code and message of the server's XML answer, or else the innermost cause.
fn describe(error: &object_store::Error) -> String {
    let text = error.to_string();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let line = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("the server answers {code}: {message}"),
        (Some(code), None) => format!("the server answers {code}"),
        _ => {
            let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
            causes.last().map(ToString::to_string).unwrap_or_default()
        }
    };
    line.chars().filter(|c| !c.is_control()).take(400).collect()
}
