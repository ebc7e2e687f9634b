//! The settings for certificates and passwords.

use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use quorate_client::{Credentials, Endpoint, Login, Tls};
use quorate_tls::node::NodeFiles;
use serde::de::{Deserialize, Deserializer, Error as _};

use super::{ConfigError, ConfigLayer, HostPort, HostPorts, Settings};

/// Text that is never shown.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(quorate_acl::PLACEHOLDER)
    }
}

impl FromStr for Secret {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // The usual error would quote the value.
        String::deserialize(deserializer)
            .map(Self)
            .map_err(|_| D::Error::custom("the value must be text in quotes"))
    }
}

/// Addresses and URLs, separated by commas. A URL may hold a password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Nodes(pub(crate) Secret);

impl FromStr for Nodes {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        text.parse().map(Self)
    }
}

/// Certificates and passwords of a node.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Security {
    pub(crate) files: NodeFiles,
    pub(crate) tls_listen: Option<SocketAddr>,
    pub(crate) password: Option<Secret>,
    /// The credentials with which the node joins a cluster.
    pub(crate) joining: Endpoint,
}

impl Security {
    /// Reads the password file. Also returns the addresses to join, without the credentials and options of their URLs.
    pub(super) fn resolve(
        layer: &ConfigLayer,
        settings: &Settings,
    ) -> Result<(Self, Option<HostPorts>), ConfigError> {
        let files = NodeFiles {
            identity: layer.tls_cert.clone().zip(layer.tls_key.clone()),
            authority: layer.tls_ca.clone(),
            client_authority: layer.tls_client_ca.clone(),
            etcd_client_authority: layer.etcd_client_ca.clone(),
            secret: layer.cluster_secret_file.clone(),
            allows_plain_peers: settings.plain_peers,
        };
        let others = [
            &layer.tls_cert,
            &layer.tls_key,
            &layer.tls_ca,
            &layer.tls_client_ca,
            &layer.etcd_client_ca,
        ];
        if files.identity.is_none()
            && (layer.tls_listen.is_some() || others.iter().any(|file| file.is_some()))
        {
            return Err(ConfigError::Missing {
                what: "the node's certificate or its key",
                cure: "TLS needs both --tls-cert and --tls-key; `quorate cert` makes them",
            });
        }
        let tls_listen = layer
            .tls_listen
            .clone()
            .map(|address| super::declare::convert("tls_listen", address));
        let mut security = Self {
            files,
            tls_listen: tls_listen.transpose()?,
            password: password(layer)?,
            joining: Endpoint::default(),
        };
        if settings.reset_default_user && security.password.is_none() {
            return Err(ConfigError::Missing {
                what: "the default user's new password",
                cure: "--reset-default-user needs --requirepass-file",
            });
        }
        let join = layer
            .join
            .as_ref()
            .map(|Nodes(nodes)| security.join(&nodes.0, layer.join_token.as_ref()));
        Ok((security, join.transpose()?))
    }

    fn join(&mut self, nodes: &str, token: Option<&Secret>) -> Result<HostPorts, ConfigError> {
        let unusable = |why| ConfigError::Unusable(format!("--join: {why}"));
        let login = match token {
            Some(_) if !self.authenticates_peers() => {
                return Err(ConfigError::Missing {
                    what: "the cluster's secret or authority",
                    cure: "with --join-token a node needs --cluster-secret-file or --tls-ca, as the others have it",
                });
            }
            Some(token) => {
                let parts = token.0.trim().split_once('.');
                Some(parts.ok_or_else(|| {
                    unusable("the token is not one that `quorate ctl token` has printed".into())
                })?)
            }
            None => self
                .password
                .as_ref()
                .map(|password| ("default", &password.0[..])),
        };
        let credentials = Credentials {
            login: login.map(|(user, password)| Login {
                user: user.into(),
                password: password.into(),
            }),
            tls: self.files.identity.is_some().then(|| Tls {
                authority: self.files.authority.clone(),
                identity: self.files.identity.clone(),
            }),
        };
        let nodes: Vec<String> = nodes.split(',').map(|node| node.trim().to_owned()).collect();
        let (addresses, common) = Endpoint::parse_all(&nodes, credentials.clone(), 0).map_err(unusable)?;
        self.joining.credentials = common.credentials;
        if token.is_some() {
            self.joining.credentials.login = credentials.login;
        }
        let addresses = addresses.iter().map(|address| address.parse::<HostPort>());
        addresses
            .collect::<Result<_, _>>()
            .map(HostPorts)
            .map_err(unusable)
    }

    /// Whether peers must authenticate.
    pub(crate) fn authenticates_peers(&self) -> bool {
        self.files.secret.is_some() || self.files.authority.is_some()
    }

    /// Whether clients are served without TLS.
    pub(crate) fn serves_plain(&self) -> bool {
        self.files.identity.is_none() || self.tls_listen.is_some()
    }
}

fn password(layer: &ConfigLayer) -> Result<Option<Secret>, ConfigError> {
    let password = match (&layer.requirepass, &layer.requirepass_file) {
        (Some(_), Some(_)) => Err("only one of requirepass and requirepass_file can be given".to_owned()),
        (None, Some(path)) => quorate_tls::read_secret(path)
            .map(Secret)
            .map_err(|error| error.to_string()),
        (Some(password), None) => Ok(password.clone()),
        (None, None) => return Ok(None),
    };
    let password = password.map_err(ConfigError::Unusable)?;
    // An empty password usually comes from an unset variable, and would leave the node open.
    if !(1..=quorate_resp::wire::UNAUTHENTICATED_BYTES_MAX).contains(&password.0.len()) {
        return Err(ConfigError::Unusable(
            "requirepass must have 1 to 16384 bytes".to_owned(),
        ));
    }
    Ok(Some(password))
}

impl ConfigLayer {
    pub(super) fn has_secret(&self) -> bool {
        self.requirepass.is_some()
            || self.join_token.is_some()
            || self
                .join
                .as_ref()
                .is_some_and(|Nodes(nodes)| nodes.0.contains('@'))
    }
}
