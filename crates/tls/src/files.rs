//! Certificates, keys and secrets in files. Errors name the file, and never quote it.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const BYTES_MAX: u64 = 4 << 20;

pub(crate) fn wrong(path: &Path, why: impl Display) -> io::Error {
    io::Error::other(format!("{}: {why}", path.display()))
}

pub(crate) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    if read.map_err(|error| wrong(path, error))? as u64 == BYTES_MAX {
        return Err(wrong(path, "too large for a certificate, a key or a secret"));
    }
    // Editors on Windows may begin a file with a byte order mark.
    Ok(bytes
        .strip_prefix("\u{feff}".as_bytes())
        .unwrap_or(&bytes)
        .to_vec())
}

/// Refuses a file that others can read or write. If it belongs to another user, its group may read it: that is how
/// packages and Kubernetes hand a key to a service.
///
/// # Errors
/// With the command that mends it.
pub fn check_private(path: &Path) -> io::Result<()> {
    let about = path.metadata().map_err(|error| wrong(path, error))?;
    let is_own = about.uid() == rustix::process::geteuid().as_raw();
    if about.is_file() && about.mode() & if is_own { 0o066 } else { 0o026 } != 0 {
        let (mode, name) = (about.mode() & 0o777, path.display());
        let why = format!(
            "it holds a secret, and others can read or change it (mode {mode:o}); run `chmod 600 {name}`"
        );
        return Err(wrong(path, why));
    }
    Ok(())
}

/// The text of a [private](check_private) file, without the line ends at its end.
///
/// # Errors
/// Also if it is empty, or no text.
pub fn read_secret(path: &Path) -> io::Result<String> {
    check_private(path)?;
    let text = String::from_utf8(read(path)?).map_err(|_| wrong(path, "it is not text in UTF-8"))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(wrong(path, "it is empty")),
        text => Ok(text.to_owned()),
    }
}

/// At least one.
pub(crate) fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| wrong(path, "it holds no whole certificate in PEM (BEGIN CERTIFICATE)"))
}

pub(crate) fn key(path: &Path) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(read_secret(path)?.as_bytes()).map_err(|_| {
        wrong(
            path,
            "it holds no private key in PEM, or one that has a passphrase",
        )
    })
}

pub(crate) fn authorities(path: &Path) -> io::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| wrong(path, error))?;
    }
    Ok(roots)
}

pub(crate) fn mismatch(certificate: &Path, key: &Path, error: &rustls::Error) -> io::Error {
    wrong(
        certificate,
        format!("it cannot be used with the key {}: {error}", key.display()),
    )
}
