//! What a client trusts and shows.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};

use crate::files;

/// The files of a client, in PEM.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientFiles {
    /// The authorities that may have signed a node's certificate. `None`: those that the system trusts.
    pub authority: Option<PathBuf>,
    /// The client's own certificate and its key, for nodes that ask for one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl ClientFiles {
    /// Reads them.
    ///
    /// # Errors
    /// Names the file that cannot be used.
    pub fn load(&self) -> io::Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        match &self.authority {
            Some(path) => roots = files::authorities(path)?,
            None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
        }
        let builder =
            ClientConfig::builder_with_provider(crate::provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(io::Error::other)?.with_root_certificates(roots);
        Ok(Arc::new(match &self.identity {
            Some((certificate, key)) => builder
                .with_client_auth_cert(files::certificates(certificate)?, files::key(key)?)
                .map_err(|error| files::mismatch(certificate, key, &error))?,
            None => builder.with_no_client_auth(),
        }))
    }
}

/// The name that the certificate of `host:port` must have.
///
/// # Errors
/// If the host is neither a name nor an address.
pub fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)
}

/// Puts an error of TLS into words that say what to look at. Other errors stay as they are.
#[must_use]
pub fn explain(error: io::Error) -> io::Error {
    use {AlertDescription as Alert, CertificateError as Wrong};
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else {
        return error;
    };
    let why = match cause {
        Error::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature) => {
            "the other side's certificate is not from an authority that is trusted here; both sides need the same ca.crt or \
             cluster secret"
        }
        Error::InvalidCertificate(Wrong::ExpiredContext { .. }) => {
            "the other side's certificate has expired, or this machine's clock is ahead"
        }
        Error::InvalidCertificate(Wrong::NotValidYetContext { .. }) => {
            "the other side's certificate is not valid yet, or this machine's clock is behind"
        }
        Error::AlertReceived(Alert::CertificateRequired) => "the other side wants a client certificate",
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "the other side does not trust this side's certificate; both sides need the same ca.crt or cluster secret"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "this side's certificate has expired or is not valid yet, by the other side's clock"
        }
        Error::InvalidMessage(_) => "the other side does not speak TLS",
        other => return io::Error::new(error.kind(), format!("TLS: {other}")),
    };
    io::Error::new(error.kind(), format!("TLS: {why}"))
}
