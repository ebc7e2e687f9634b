//! Parses node addresses and `redis://` URLs, with their credentials.

use std::fmt;
use std::str::FromStr;

use quorate_text::{Url, host_and_port};

use crate::Tls;

/// A user and its password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user name; `default` if the cluster has only a password.
    pub user: Vec<u8>,
    /// The password.
    pub password: Vec<u8>,
}

impl Login {
    /// The command that logs in. It names the user, so that a cluster without passwords accepts it, too.
    #[must_use]
    pub fn command(&self) -> [&[u8]; 3] {
        [b"AUTH", &self.user, &self.password]
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user.escape_ascii())
    }
}

/// The login and TLS settings for connecting to a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Credentials {
    /// The user to log in as, or `None` to skip the login.
    pub login: Option<Login>,
    /// The TLS files, or `None` for an unencrypted connection.
    pub tls: Option<Tls>,
}

/// A node and how to speak to it: `host:port`, `redis://[[user]:password@]host[:port][/database]`, or `rediss://…` for
/// TLS. In user and password, `%`, `,` and bytes that are no text are written as `%XX`. The port of a URL is 6379 if it
/// names none.
///
/// ```
/// let endpoint: quorate_client::Endpoint = "rediss://app:s%2Ccret@10.0.0.1:7001/2".parse().unwrap();
/// assert_eq!((endpoint.addr.as_str(), endpoint.database), ("10.0.0.1:7001", 2));
/// assert_eq!(endpoint.credentials.login.unwrap().password, b"s,cret");
/// ```
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Endpoint {
    /// `host:port`.
    pub addr: String,
    /// Login and TLS.
    pub credentials: Credentials,
    /// The database.
    pub database: u8,
}

impl Endpoint {
    /// Parses the addresses or URLs of several nodes of one cluster. Returns their addresses, and an endpoint with the
    /// settings for all of them. A login or database in a URL overrides the one given here; TLS files given here take
    /// precedence.
    ///
    /// # Errors
    /// If a URL is invalid. The text never quotes it.
    pub fn parse_all(
        nodes: &[String],
        credentials: Credentials,
        database: u8,
    ) -> Result<(Vec<String>, Self), String> {
        let nodes = nodes
            .iter()
            .map(|node| node.parse())
            .collect::<Result<Vec<Self>, _>>()?;
        let mut login = nodes.iter().find_map(|node| node.credentials.login.clone());
        // A URL may name only the user, as in `redis://app:@host`.
        if let Some((of_url, given)) = login.as_mut().zip(credentials.login.as_ref())
            && of_url.password.is_empty()
        {
            of_url.password.clone_from(&given.password);
        }
        let tls = nodes.iter().find_map(|node| node.credentials.tls.clone());
        let common = Self {
            addr: String::new(),
            credentials: Credentials {
                login: login.or(credentials.login),
                tls: credentials.tls.or(tls),
            },
            database: nodes
                .iter()
                .map(|node| node.database)
                .find(|named| *named > 0)
                .unwrap_or(database),
        };
        Ok((nodes.into_iter().map(|node| node.addr).collect(), common))
    }

    /// Returns an endpoint with the same settings and another address.
    #[must_use]
    pub fn at(&self, addr: &str) -> Self {
        Self {
            addr: addr.to_owned(),
            ..self.clone()
        }
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = |what| {
            format!("{what}; the form is redis://USER:PASSWORD@HOST:PORT/DATABASE, or rediss://… for TLS")
        };
        let Some(url) = Url::parse(text) else {
            if text.contains('@') {
                return Err(wrong(
                    "an address has a login and is no URL (a comma in a password is written %2C)",
                ));
            }
            return Ok(Self::default().at(text));
        };
        let tls = match url.scheme.as_str() {
            "redis" => None,
            "rediss" => Some(Tls::default()),
            _ => return Err(wrong("a URL has an unknown scheme")),
        };
        let login = url.login.map(|(user, password)| Login { user, password });
        let database = match url.path {
            "" => 0,
            number => number
                .parse()
                .map_err(|_| wrong("what follows the host of a URL is not the number of a database"))?,
        };
        let addr = [url.hosts.to_owned(), format!("{}:6379", url.hosts)]
            .into_iter()
            .find(|addr| host_and_port(addr).is_ok())
            .ok_or_else(|| wrong("a URL has no valid host and port"))?;
        Ok(Self {
            addr,
            credentials: Credentials { login, tls },
            database,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_password_takes_the_one_that_is_given_apart() {
        let login = |user: &str, password: &str| {
            Some(Login {
                user: user.into(),
                password: password.into(),
            })
        };
        for (url, password) in [("redis://app:@a", "apart"), ("redis://app:own@a", "own")] {
            let given = Credentials {
                login: login("default", "apart"),
                tls: None,
            };
            let (_, common) = Endpoint::parse_all(&[url.to_owned()], given, 0).unwrap();
            assert_eq!(common.credentials.login, login("app", password));
        }
    }

    #[test]
    fn urls_are_read_in_all_their_forms() {
        for (url, addr, login, database) in [
            ("a:1", "a:1", None, 0),
            ("redis://a", "a:6379", None, 0),
            ("redis://[::1]/", "[::1]:6379", None, 0),
            ("redis://:p@[::1]:2/3", "[::1]:2", Some(("default", "p")), 3),
            ("redis://p@a:1", "a:1", Some(("default", "p")), 0),
            ("redis://u:#?/@a:1", "a:1", Some(("u", "#?/")), 0),
            ("rediss://u%3A:p@/:%25@a:1", "a:1", Some(("u:", "p@/:%")), 0),
        ] {
            let read: Endpoint = url.parse().unwrap();
            assert_eq!((read.addr.as_str(), read.database), (addr, database));
            let login = login.map(|(user, password)| Login {
                user: user.into(),
                password: password.into(),
            });
            assert_eq!(read.credentials.login, login);
            assert_eq!(read.credentials.tls.is_some(), url.starts_with("rediss"));
        }
    }

    #[test]
    fn an_invalid_url_is_not_quoted() {
        for url in [
            "u:hush@a:1",
            "http://u:hush@a",
            "redis://u:hush",
            "redis://u:hush@a/x",
            "redis://u:hush@",
        ] {
            assert!(!url.parse::<Endpoint>().unwrap_err().contains("hush"));
        }
    }
}
