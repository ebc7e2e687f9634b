//! The flags by which commands reach an archive or a backup in an S3 bucket.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::BoolishValueParser;
use quorate_archive::{Archive, BucketFile, Destination, S3Options};

use super::{about, block_on};
use crate::cli::Failure;

/// How to reach `s3://BUCKET/PREFIX`.
#[derive(Args, Debug)]
pub(crate) struct S3Args {
    /// The URL of an S3 server that is not Amazon's [default: $AWS_ENDPOINT_URL]
    #[arg(long, global = true, help_heading = "S3", value_name = "URL")]
    s3_endpoint: Option<String>,
    /// The bucket's region [default: $AWS_REGION, or us-east-1]
    #[arg(long, global = true, help_heading = "S3", value_name = "NAME")]
    s3_region: Option<String>,
    /// Trust the authorities in this file for the S3 server, instead of the system's [default: $AWS_CA_BUNDLE]
    #[arg(long, global = true, help_heading = "S3", value_name = "FILE")]
    s3_cacert: Option<PathBuf>,
    /// Without $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY, ask for the credentials of this cloud instance, container
    /// or pod
    #[arg(long, global = true, help_heading = "S3", env = "QUORATE_S3_INSTANCE_CREDENTIALS", value_parser = BoolishValueParser::new())]
    s3_instance_credentials: bool,
}

/// What a restore or a check reads.
pub(crate) enum Source {
    Archive(Archive),
    Backup(File),
}

impl S3Args {
    /// Finds out whether an argument names an archive or a backup. A backup in a bucket is copied to a temporary file,
    /// and any other is opened with `open_file`.
    pub(crate) fn open(
        &self,
        argument: &Path,
        open_file: fn(&Path) -> Result<File, Failure>,
    ) -> Result<Source, Failure> {
        match Destination::from_path(argument).map_err(usage)? {
            Destination::Directory(path) if !path.is_dir() => return open_file(argument).map(Source::Backup),
            Destination::S3 { bucket, prefix } if !prefix.is_empty() => {
                let file = BucketFile::open(&bucket, &prefix, &self.options()).map_err(usage)?;
                // This handle's connections end with this runtime, so it is not the one that is returned.
                if let Some(copy) = block_on(download_unless_archive(&self.open_or_new(argument)?, &file))? {
                    return Ok(Source::Backup(copy));
                }
            }
            _ => {}
        }
        self.open_or_new(argument).map(Source::Archive)
    }

    /// The file that an argument names, if that is in a bucket.
    pub(crate) fn file(&self, argument: &Path) -> Result<Option<BucketFile>, Failure> {
        match Destination::from_path(argument).map_err(|error| Failure::new(error.to_string()))? {
            Destination::Directory(_) => Ok(None),
            Destination::S3 { .. } if argument.to_string_lossy().ends_with('/') => Err(Failure::usage(
                format!("name a file, such as {}monday.backup", argument.display()),
            )),
            Destination::S3 { bucket, prefix } => BucketFile::open(&bucket, &prefix, &self.options())
                .map(Some)
                .map_err(usage),
        }
    }

    /// The archive at a destination that need not exist.
    pub(crate) fn open_or_new(&self, argument: &Path) -> Result<Archive, Failure> {
        if argument == Path::new("-") {
            return Err(Failure::usage(
                "an archive cannot be piped; name a directory or s3://BUCKET/PREFIX",
            ));
        }
        Archive::open(&Destination::from_path(argument).map_err(usage)?, &self.options()).map_err(usage)
    }

    fn options(&self) -> S3Options {
        let variables = std::env::vars_os();
        let variables =
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty());
        S3Options {
            endpoint: self.s3_endpoint.clone(),
            region: self.s3_region.clone(),
            ca_file: self.s3_cacert.clone().or(bundle.map(PathBuf::from)),
            instance_credentials: self.s3_instance_credentials,
            variables: variables.collect(),
            timeout: None,
        }
    }
}

async fn download_unless_archive(archive: &Archive, file: &BucketFile) -> Result<Option<File>, Failure> {
    // The right to read one object does not include looking for an archive, so an error here need not be final.
    let exists = archive.exists().await;
    if exists == Ok(true) {
        return Ok(None);
    }
    match (exists, file.download().await) {
        (_, Ok(Some(copy))) => Ok(Some(copy)),
        (Err(error), _) | (_, Err(error)) => Err(about(archive, error)),
        (Ok(_), Ok(None)) => Err(about(archive, "there is no archive and no backup")),
    }
}

fn usage(error: quorate_archive::Error) -> Failure {
    Failure::usage(error.to_string())
}
