//! Reads certificates, keys and secrets from files. Errors name the file, and never quote its contents.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use quorate_text::without_mark;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BYTES_MAX: u64 = 4 << 20;

/// Kubernetes mounts secrets read-only and owned by root, so no command in the container can fix their permissions.
const IN_KUBERNETES: &str = "in Kubernetes, give the volume `defaultMode: 0440` and the pod `fsGroup: 10001`";

pub(crate) const VERSION_1: &str =
    "only X.509 version 3 is supported; `openssl x509 -req` makes that if it is given extensions (-extfile)";

pub(crate) fn wrong(path: &Path, why: impl Display) -> io::Error {
    io::Error::other(format!("{}: {why}", path.display()))
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    let unread = |error: io::Error| match error.kind() {
        io::ErrorKind::PermissionDenied => wrong(
            path,
            format!("{error}; this user or its group must be able to read it; {IN_KUBERNETES}"),
        ),
        _ => wrong(path, error),
    };
    if read.map_err(unread)? as u64 == BYTES_MAX {
        return Err(wrong(path, "too large for a certificate, a key or a secret"));
    }
    // Files are concatenated when an authority or a secret is rotated, so any line may begin with a byte order mark.
    let lines: Result<Vec<_>, _> = bytes
        .split_inclusive(|byte| *byte == b'\n')
        .map(without_mark)
        .collect();
    Ok(lines.map_err(|why| wrong(path, why))?.concat())
}

/// Refuses a file that others can read or write. If it belongs to another user, its group may read it: that is how
/// packages and Kubernetes hand a key to a service.
///
/// # Errors
/// If the permissions are too wide. The error includes the command that fixes them.
pub fn check_private(path: &Path) -> io::Result<()> {
    let about = path.metadata().map_err(|error| wrong(path, error))?;
    let is_own = about.uid() == rustix::process::geteuid().as_raw();
    if about.is_file() && about.mode() & if is_own { 0o066 } else { 0o026 } != 0 {
        let (mode, name) = (about.mode() & 0o777, path.display());
        let cure = if is_own {
            format!("run `chmod 600 {name}`")
        } else {
            // With mode 600 only its owner could read it.
            let group = rustix::process::getegid().as_raw();
            format!("run `chgrp {group} {name} && chmod 640 {name}` as root")
        };
        let why = format!(
            "it holds a secret, and others can read or change it (mode {mode:o}); {cure}; {IN_KUBERNETES}"
        );
        return Err(wrong(path, why));
    }
    Ok(())
}

/// The text of a [private](check_private) file, without trailing line breaks.
///
/// # Errors
/// If the file is unreadable, not private, empty, or not UTF-8.
pub fn read_secret(path: &Path) -> io::Result<String> {
    check_private(path)?;
    let text = String::from_utf8(read(path)?).map_err(|_| wrong(path, "it is not text in UTF-8"))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(wrong(path, "it is empty")),
        text => Ok(text.to_owned()),
    }
}

/// The certificates in a PEM file. Fails if there is none.
pub(crate) fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| wrong(path, "it holds no whole certificate in PEM (BEGIN CERTIFICATE)"))
}

pub(crate) fn key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    let key = PrivateKeyDer::from_pem_slice(read_secret(path)?.as_bytes()).map_err(|_| {
        wrong(
            path,
            "it holds no private key in PEM, or one that has a passphrase",
        )
    })?;
    match crate::provider().key_provider.load_private_key(key.clone_key()) {
        Ok(_) => Ok(key),
        Err(_) => Err(wrong(
            path,
            "its kind of key is not supported; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048, 3072 or 4096 bits",
        )),
    }
}

pub(crate) fn authorities(path: &Path) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| wrong(path, error))?;
    }
    Ok(roots)
}

/// Why a certificate was refused, if rustls has no name for the reason.
pub(crate) fn reason(error: &rustls::Error) -> Option<&webpki::Error> {
    match error {
        rustls::Error::InvalidCertificate(rustls::CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

pub(crate) fn mismatch(certificate: &Path, key: &Path, error: &rustls::Error) -> io::Error {
    if matches!(reason(error), Some(webpki::Error::UnsupportedCertVersion)) {
        return wrong(certificate, VERSION_1);
    }
    wrong(
        certificate,
        format!("it cannot be used with the key {}: {error}", key.display()),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn concatenated_files_may_each_begin_with_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}old\r\n\u{feff}new\r\n").unwrap();
        assert_eq!(super::read(file.path()).unwrap(), b"old\r\nnew\r\n");
    }
}
