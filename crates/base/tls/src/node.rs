//! A node's TLS configuration, for clients and for other nodes. Nodes authenticate each other with certificates from a
//! common authority, or with one derived from a shared secret.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};

use crate::files::{self, wrong};
use crate::{NODE_NAME, PeerTls, make, provider};

/// Anyone who reaches a peer port gets a certificate that allows offline guessing of the secret, so the secret must be
/// long.
const SECRET_BYTES_MIN: usize = 32;

/// A node's TLS files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeFiles {
    /// The node's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The authorities of the nodes' certificates.
    pub authority: Option<PathBuf>,
    /// The authorities for client certificates. If set, clients must present one.
    pub client_authority: Option<PathBuf>,
    /// The same for the port of etcd's clients alone, where it replaces `client_authority`.
    pub etcd_client_authority: Option<PathBuf>,
    /// The cluster's secrets, one per line. The first is used for this node's certificate, and all are trusted, which
    /// allows rotation. Takes precedence over `authority`.
    pub secret: Option<PathBuf>,
    /// See [`PeerTls::allows_plain`].
    pub allows_plain_peers: bool,
}

/// The configuration loaded from [`NodeFiles`].
#[derive(Clone, Debug, Default)]
pub struct NodeTls {
    /// For the client port and the HTTP port.
    pub clients: Option<Arc<ServerConfig>>,
    /// For the port of etcd's clients.
    pub etcd_clients: Option<Arc<ServerConfig>>,
    /// For other nodes.
    pub peers: Option<PeerTls>,
    /// The earliest expiry in the node's chain of certificates, in seconds since the Unix epoch.
    pub expires_s: Option<u64>,
}

impl NodeFiles {
    /// The authorities from which etcd's clients must present a certificate, if any.
    #[must_use]
    pub fn etcd_authority(&self) -> Option<&PathBuf> {
        self.etcd_client_authority
            .as_ref()
            .or(self.client_authority.as_ref())
    }

    /// A hash of the files' contents, to detect changes.
    #[must_use]
    pub fn fingerprint(&self) -> Vec<u8> {
        let identity = self
            .identity
            .iter()
            .flat_map(|(certificate, key)| [certificate, key]);
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        for path in identity
            .chain(&self.authority)
            .chain(&self.client_authority)
            .chain(&self.etcd_client_authority)
            .chain(&self.secret)
        {
            digest.update(&files::read(path).unwrap_or_default());
        }
        digest.finish().as_ref().to_vec()
    }

    /// Reads the files and builds the configuration.
    ///
    /// # Errors
    /// If a file cannot be used. The error names it.
    pub fn load(&self) -> io::Result<NodeTls> {
        let mut tls = NodeTls::default();
        if let Some(path) = &self.secret {
            tls.peers = Some(self.by_secret(path)?);
        }
        let Some((path, key_path)) = &self.identity else {
            return Ok(tls);
        };
        let (chain, key) = (files::certificates(path)?, files::key(key_path)?);
        let (begins_s, expires_s) = validity(&chain).map_err(|error| wrong(path, error))?;
        tls.expires_s = Some(expires_s);
        let for_clients = |authority: Option<&PathBuf>| {
            let clients = match authority {
                Some(path) => verifier(files::authorities(path)?)?,
                None => WebPkiClientVerifier::no_client_auth(),
            };
            server(clients, chain.clone(), key.clone_key())
                .map_err(|error| files::mismatch(path, key_path, &error))
        };
        tls.clients = Some(for_clients(self.client_authority.as_ref())?);
        tls.etcd_clients = Some(for_clients(self.etcd_authority())?);
        if let (None, Some(authority)) = (&tls.peers, &self.authority) {
            let roots = files::authorities(authority)?;
            // Also try a time at which the certificate is valid: a wrong clock must not keep a node from starting.
            let begin = std::time::Duration::from_secs(begins_s);
            let as_client = NodesOnly(verifier(roots.clone())?);
            let as_server = crate::client::verifier(roots.clone())?;
            let name = crate::server_name(NODE_NAME)?;
            let verify = |time| {
                as_client.verify_client_cert(&chain[0], &chain[1..], time)?;
                as_server.verify_server_cert(&chain[0], &chain[1..], &name, &[], time)
            };
            verify(UnixTime::now()).or_else(|_| verify(UnixTime::since_unix_epoch(begin))).map_err(|error| {
                let authority = authority.display();
                let why = format!(
                    "other nodes would refuse it ({error}): it must come from {authority}, have the name {NODE_NAME} and be \
                     good for servers and clients, as those of `quorate cert node` are; or give the nodes --cluster-secret-file"
                );
                wrong(path, why)
            })?;
            tls.peers = Some(self.peers(roots, chain, key)?);
        }
        Ok(tls)
    }

    fn by_secret(&self, path: &Path) -> io::Result<PeerTls> {
        let short = || {
            wrong(
                path,
                format!(
                    "a secret needs {SECRET_BYTES_MIN} characters or more; `quorate cert secret` makes one"
                ),
            )
        };
        let (mut roots, mut own) = (RootCertStore::empty(), None);
        for secret in files::read_secret(path)?
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            if secret.len() < SECRET_BYTES_MIN {
                return Err(short());
            }
            let (certificate, key) = make::from_secret(secret).map_err(io::Error::other)?;
            roots.add(certificate.clone()).map_err(io::Error::other)?;
            own.get_or_insert((certificate, key));
        }
        let (certificate, key) = own.ok_or_else(short)?;
        self.peers(roots, vec![certificate], key)
    }

    fn peers(
        &self,
        roots: RootCertStore,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> io::Result<PeerTls> {
        let server = server(
            Arc::new(NodesOnly(verifier(roots.clone())?)),
            chain.clone(),
            key.clone_key(),
        );
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .and_then(|builder| {
                builder
                    .with_root_certificates(roots)
                    .with_client_auth_cert(chain, key)
            });
        Ok(PeerTls {
            server: server.map_err(io::Error::other)?,
            client: Arc::new(client.map_err(io::Error::other)?),
            allows_plain: self.allows_plain_peers,
        })
    }
}

/// The common name in the client's certificate, if it has exactly one.
#[must_use]
pub fn client_name(connection: &rustls::ServerConnection) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(connection.peer_certificates()?.first()?).ok()?;
    let mut names = parsed.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?;
    names.next().is_none().then(|| name.to_owned())
}

/// From when and until when all certificates of a chain are valid, in seconds since the Unix epoch.
fn validity(chain: &[CertificateDer<'_>]) -> io::Result<(u64, u64)> {
    let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    chain.iter().try_fold((0, u64::MAX), |(begin, end), certificate| {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).map_err(io::Error::other)?;
        let valid = parsed.validity();
        Ok((
            seconds(valid.not_before).max(begin),
            seconds(valid.not_after).min(end),
        ))
    })
}

fn verifier(roots: RootCertStore) -> io::Result<Arc<dyn ClientCertVerifier>> {
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
        .build()
        .map_err(io::Error::other)
}

fn server(
    clients: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<Arc<ServerConfig>, Error> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut config = builder
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)?;
    // No session resumption: a resumed session could outlast its certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Accepts only certificates for [`NODE_NAME`], since clients may have theirs from the same authority.
#[derive(Debug)]
struct NodesOnly(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for NodesOnly {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(own, chain, now)?;
        let name = NODE_NAME.try_into().map_err(|_| Error::UnsupportedNameType)?;
        rustls::client::verify_server_name(&ParsedCertificate::try_from(own)?, &name)?;
        Ok(verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, by, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        by: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, by, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
