//! A client's TLS configuration, and explanations of TLS errors for users.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use quorate_text::host_of;
use quorate_text::phrases::{NEEDS_CERTIFICATE, UNTRUSTED};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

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
    /// Reads the files and builds the configuration.
    ///
    /// # Errors
    /// If a file cannot be used. The error names it.
    pub fn load(&self) -> io::Result<Arc<ClientConfig>> {
        let trusted: Arc<dyn ServerCertVerifier> = match &self.authority {
            Some(path) => Arc::new(GivenAuthorities {
                signed: verifier(files::authorities(path)?)?,
                authorities: files::certificates(path)?,
            }),
            None => verifier(system_authorities()?)?,
        };
        let builder =
            ClientConfig::builder_with_provider(crate::provider()).with_safe_default_protocol_versions();
        let builder = builder
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(trusted);
        Ok(Arc::new(match &self.identity {
            Some((certificate, key)) => builder
                .with_client_auth_cert(files::certificates(certificate)?, files::key(key)?)
                .map_err(|error| files::mismatch(certificate, key, &error))?,
            None => builder.with_no_client_auth(),
        }))
    }
}

fn system_authorities() -> io::Result<RootCertStore> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let cause = found
            .errors
            .first()
            .map(|error| format!(" ({error})"))
            .unwrap_or_default();
        return Err(io::Error::other(TlsError(format!(
            "this system trusts no authority{cause}; install the package ca-certificates, or give the authority's file"
        ))));
    }
    Ok(roots)
}

pub(crate) fn verifier(roots: RootCertStore) -> io::Result<Arc<WebPkiServerVerifier>> {
    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crate::provider())
        .build()
        .map_err(io::Error::other)
}

/// A verifier that trusts certificates signed by the given authorities. It also accepts an authority's own certificate
/// as the server's, as with a self-signed one from `openssl req -x509`.
#[derive(Debug)]
struct GivenAuthorities {
    signed: Arc<WebPkiServerVerifier>,
    authorities: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for GivenAuthorities {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.signed.verify_server_cert(own, chain, name, ocsp, now) {
            // The validity dates were checked before this error. The names do not matter: this key could sign any other
            // certificate.
            Err(error)
                if matches!(files::reason(&error), Some(webpki::Error::CaUsedAsEndEntity))
                    && self.authorities.iter().any(|given| given[..] == own[..]) =>
            {
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls12_signature(message, by, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls13_signature(message, by, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}

/// The name that the certificate of `host:port` must have.
///
/// # Errors
/// If the host is neither a name nor an address.
pub fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host_of(address).to_owned()).map_err(io::Error::other)
}

/// A failure of TLS, in words that say what to check.
#[derive(Clone, Debug)]
pub struct TlsError(String);

impl TlsError {
    /// The failure of TLS that is behind an error, if there is one.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        let cause = error.get_ref()?;
        cause
            .downcast_ref()
            .cloned()
            .or_else(|| cause.downcast_ref().map(reword))
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TLS: {}", self.0)
    }
}

impl std::error::Error for TlsError {}

/// Puts a [`TlsError`] in place of an error of rustls. Other errors are unchanged.
#[must_use]
pub fn explain(error: io::Error) -> io::Error {
    match TlsError::of(&error) {
        Some(cause) => io::Error::new(error.kind(), cause),
        None => error,
    }
}

fn reword(cause: &Error) -> TlsError {
    use {AlertDescription as Alert, CertificateError as Wrong};
    let why: &str = match cause {
        Error::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature) => {
            &format!("{UNTRUSTED}; both sides need the same ca.crt or cluster secret")
        }
        Error::InvalidCertificate(Wrong::ExpiredContext { .. }) => {
            "the other side's certificate has expired, or this machine's clock is ahead"
        }
        Error::InvalidCertificate(Wrong::NotValidYetContext { .. }) => {
            "the other side's certificate is not valid yet, or this machine's clock is behind"
        }
        Error::AlertReceived(Alert::CertificateRequired) => NEEDS_CERTIFICATE,
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "the other side does not trust this side's certificate; both sides need the same ca.crt or cluster secret"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "this side's certificate has expired or is not valid yet, by the other side's clock"
        }
        Error::InvalidMessage(_) => "the other side does not speak TLS",
        other => &match files::reason(other) {
            Some(webpki::Error::CaUsedAsEndEntity) => "the other side shows an authority's certificate as its own; a client trusts that only if it is given that very certificate".to_owned(),
            Some(webpki::Error::UnsupportedCertVersion) => format!("the other side's certificate cannot be used: {}", files::VERSION_1),
            _ => other.to_string(),
        },
    };
    TlsError(why.to_owned())
}
