//! Generates certificate authorities, certificates and cluster secrets.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _,
};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::NODE_NAME;
use crate::files::{self, wrong};

/// Certificates are backdated by this much, for machines whose clocks are behind.
const BACKDATED: Duration = Duration::from_secs(86_400);

/// A certificate and its key, in PEM.
pub struct Made {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// Whom a certificate is for.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// A node with these host names and addresses.
    Node(&'a [String]),
    /// A client with this name.
    Client(&'a str),
}

/// Random hexadecimal digits, fit for secrets.
///
/// # Errors
/// If the system gives no random numbers.
pub fn random_digits(count: usize) -> io::Result<String> {
    let mut bytes = vec![0; count];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system gives no random numbers"))?;
    Ok(bytes
        .iter()
        .map(|byte| char::from(b"0123456789abcdef"[usize::from(byte & 15)]))
        .collect())
}

/// A new authority.
///
/// # Errors
/// If the system gives no random numbers.
pub fn authority(lifetime: Duration) -> io::Result<Made> {
    // Clients that trust several authorities tell them apart by name.
    let mut params = params(
        &format!("Quorate authority {}", random_digits(8)?),
        Vec::new(),
        lifetime,
    )?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(io::Error::other)?;
    let certificate = params.self_signed(&key).map_err(io::Error::other)?;
    Ok(Made {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// A new certificate from the authority in these files.
///
/// # Errors
/// If the files or the names cannot be used.
pub fn certificate(
    authority: &Path,
    authority_key: &Path,
    holder: Holder<'_>,
    lifetime: Duration,
) -> io::Result<Made> {
    let key = files::key(authority_key)?;
    if !matches!(key, PrivateKeyDer::Pkcs8(_)) {
        let name = authority_key.display();
        let why = format!(
            "an authority's key must be in PKCS #8 (BEGIN PRIVATE KEY); `openssl pkey -in {name}` converts it"
        );
        return Err(wrong(authority_key, why));
    }
    let signer = KeyPair::try_from(&key).map_err(|error| wrong(authority_key, error))?;
    let has_key = |certificate: &CertificateDer<'_>| {
        let parsed = x509_parser::parse_x509_certificate(certificate);
        parsed.is_ok_and(|(_, parsed)| parsed.public_key().raw == signer.subject_public_key_info())
    };
    let own = files::certificates(authority)?.into_iter().find(has_key);
    let own = own.ok_or_else(|| {
        wrong(
            authority_key,
            format!("it is not the key of {}", authority.display()),
        )
    })?;
    let issuer = Issuer::from_ca_cert_der(&own, signer).map_err(|error| wrong(authority, error))?;
    let mut params = match holder {
        Holder::Client(name) => params(name, Vec::new(), lifetime)?,
        Holder::Node(hosts) => {
            let mut params = params(NODE_NAME, [hosts, &[NODE_NAME.to_owned()]].concat(), lifetime)?;
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            params
        }
    };
    params
        .extended_key_usages
        .push(ExtendedKeyUsagePurpose::ClientAuth);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate().map_err(io::Error::other)?;
    let certificate = params.signed_by(&key, &issuer).map_err(io::Error::other)?;
    Ok(Made {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    })
}

fn params(name: &str, hosts: Vec<String>, lifetime: Duration) -> io::Result<CertificateParams> {
    let is_host =
        |host: &str| rustls::pki_types::ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok();
    if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
        return Err(io::Error::other(format!(
            "`{host}` is neither a host name nor an IP address (without a port)"
        )));
    }
    let mut params = CertificateParams::new(hosts).map_err(io::Error::other)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (SystemTime::now() - BACKDATED).into();
    params.not_after = (SystemTime::now() + lifetime).into();
    Ok(params)
}

/// Derives a self-signed certificate and its key from a cluster secret. All nodes with that secret get the same one,
/// and it is valid at any date.
///
/// Nodes of different versions must derive the same key and name.
pub(crate) fn from_secret(
    secret: &str,
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
    /// The PKCS #8 header that precedes the 32 bytes of an Ed25519 key.
    const ED25519: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let seed = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, b"quorate peers"),
        secret.as_bytes(),
    );
    let key = PrivatePkcs8KeyDer::from([ED25519, seed.as_ref()].concat());
    let mut params = CertificateParams::new([NODE_NAME.to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, NODE_NAME);
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = rcgen::date_time_ymd(9999, 1, 1);
    let certificate = params.self_signed(&KeyPair::try_from(&key)?)?;
    Ok((certificate.der().clone(), key.into()))
}
