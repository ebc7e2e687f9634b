//! Objects in an S3 bucket, through the library `object_store`.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig};

use super::Fault;
use crate::Error;
use crate::destination::is_plain_name;
use crate::format::OBJECT_BYTES_MAX;

/// The time limit of a request without a large body.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A transfer that is slower than this many bytes a second counts as stuck.
const RATE_MIN: u64 = 128 << 10;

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
        for (name, value) in &options.variables {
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

    pub(super) async fn get(&self, name: &str) -> Result<Option<Bytes>, Fault> {
        let Some(found) = if_present(self.in_time(0, self.store.get(&self.path(name))).await?)? else {
            return Ok(None);
        };
        if found.meta.size > OBJECT_BYTES_MAX {
            // It is damaged, which the decoder also says of an empty object.
            return Ok(Some(Bytes::new()));
        }
        Ok(Some(self.in_time(found.meta.size, found.bytes()).await??))
    }

    pub(super) async fn exists(&self, name: &str) -> Result<bool, Fault> {
        Ok(if_present(self.in_time(0, self.store.head(&self.path(name))).await?)?.is_some())
    }

    pub(super) async fn create(&self, name: &str, object: Bytes) -> Result<bool, Fault> {
        let (path, bytes) = (self.path(name), object.len() as u64);
        let request = self.store.put_opts(&path, object.into(), PutMode::Create.into());
        match self.in_time(bytes, request).await? {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let path = self.path(folder);
        let listed = self
            .in_time(0, self.store.list_with_delimiter(Some(&path)))
            .await??;
        let objects = listed.objects.iter().map(|object| &object.location);
        // Consoles make an empty object with a folder's own name.
        let paths = objects
            .chain(&listed.common_prefixes)
            .filter(|found| **found != path);
        Ok(paths.filter_map(Path::filename).map(str::to_owned).collect())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), Fault> {
        if_present(self.in_time(0, self.store.delete(&self.path(name))).await?).map(drop)
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Runs a request that transfers this many bytes, within a time limit.
    async fn in_time<T>(&self, bytes: u64, request: impl Future<Output = T>) -> Result<T, Fault> {
        let limit = self.timeout + Duration::from_secs(bytes / RATE_MIN);
        let late = |_| Fault::Transient(format!("the server has not answered within {limit:?}"));
        tokio::time::timeout(limit, request).await.map_err(late)
    }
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
        let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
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
    error.to_string().contains("<Code>NoSuchBucket</Code>")
}

impl From<object_store::Error> for Fault {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        match error {
            _ if is_bucket_gone(&error) => Self::Permanent("the bucket does not exist".to_owned()),
            PermissionDenied { .. } | Unauthenticated { .. } => Self::Permanent(describe(&error)),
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
