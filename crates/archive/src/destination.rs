//! Where an archive is: a directory, or a prefix in an S3 bucket.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::Error;

/// The place of an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A directory of its own.
    Directory(PathBuf),
    /// `s3://bucket/prefix`
    S3 {
        /// The bucket, which must exist.
        bucket: String,
        /// Without a slash at either end. It may be empty.
        prefix: String,
    },
}

impl Destination {
    /// The name under which the cluster lists an archive here. It does not depend on the working directory.
    pub fn full_name(&self) -> String {
        match self {
            Self::Directory(path) => {
                let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
                PathBuf::from_iter(absolute.components()).display().to_string()
            }
            Self::S3 { .. } => self.to_string(),
        }
    }

    /// Interprets an argument of the command line, which need not be UTF-8.
    pub fn from_path(path: &Path) -> Result<Self, Error> {
        match path.to_str() {
            Some(text) => text.parse(),
            None => Ok(Self::Directory(path.to_owned())),
        }
    }
}

impl FromStr for Destination {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if text.is_empty() {
            return Err(Error::Options("the destination is empty".to_owned()));
        }
        let is_scheme = |word: &str| word.chars().all(|c| c.is_ascii_alphanumeric());
        let Some((scheme, rest)) = text.split_once("://").filter(|(word, _)| is_scheme(word)) else {
            return Ok(Self::Directory(text.into()));
        };
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err(Error::Options(format!(
                "archives and backups are on a disk or at s3://BUCKET/PREFIX, not at {scheme}://"
            )));
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_plain_name(bucket) {
            return Err(Error::Options(format!("`{bucket}` is not the name of a bucket")));
        }
        Ok(Self::S3 {
            bucket: bucket.to_owned(),
            prefix: prefix.trim_matches('/').to_owned(),
        })
    }
}

/// Whether the name of a bucket or a region can stand in a URL as it is.
pub(crate) fn is_plain_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}
