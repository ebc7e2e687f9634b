//! The flags by which commands reach an archive in an S3 bucket.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_archive::{Archive, Destination, S3Options};

use crate::cli::Failure;

/// How to reach `s3://BUCKET/PREFIX`.
#[derive(Args, Debug)]
pub(crate) struct S3Args {
    /// The URL of an S3 server that is not Amazon's [default: $AWS_ENDPOINT_URL]
    #[arg(long, help_heading = "S3", value_name = "URL")]
    s3_endpoint: Option<String>,
    /// The bucket's region [default: $AWS_REGION, or us-east-1]
    #[arg(long, help_heading = "S3", value_name = "NAME")]
    s3_region: Option<String>,
    /// Trust the authorities in this file for the S3 server, instead of the system's [default: $AWS_CA_BUNDLE]
    #[arg(long, help_heading = "S3", value_name = "FILE")]
    s3_cacert: Option<PathBuf>,
    /// Without $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, ask for the credentials of this cloud instance, container
    /// or pod
    #[arg(long, help_heading = "S3")]
    s3_instance_credentials: bool,
}

impl S3Args {
    /// The archive that an argument names. There is none if it is neither a directory nor in a bucket.
    pub(crate) fn open(&self, argument: &Path) -> Result<Option<Archive>, Failure> {
        let is_archive = Destination::from_path(argument).map_err(usage)?.is_archive();
        is_archive.then(|| self.open_or_new(argument)).transpose()
    }

    /// The archive at a destination that need not exist.
    pub(crate) fn open_or_new(&self, argument: &Path) -> Result<Archive, Failure> {
        if argument == Path::new("-") {
            return Err(Failure::usage(
                "an archive cannot be piped; name a directory or s3://BUCKET/PREFIX",
            ));
        }
        let variables = std::env::vars_os();
        let variables =
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
        let options = S3Options {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            ca_file: self.s3_cacert.clone().or(bundle.map(PathBuf::from)),
            instance_credentials: self.s3_instance_credentials,
            variables: variables.collect(),
            timeout: None,
        };
        Archive::open(&Destination::from_path(argument).map_err(usage)?, &options).map_err(usage)
    }
}

fn usage(error: quorate_archive::Error) -> Failure {
    Failure::usage(error.to_string())
}
