//! Parses `HOST:PORT` and URLs.

use percent_encoding::percent_decode_str;

/// Splits an address that a user has given. An IPv6 address loses its brackets.
///
/// # Errors
/// If it is not `HOST:PORT`. The error quotes the text.
pub fn host_and_port(text: &str) -> Result<(&str, u16), String> {
    let shape = || format!("`{text}` is not HOST:PORT, such as 127.0.0.1:7001 or [::1]:7001");
    let (host, port) = text.rsplit_once(':').ok_or_else(shape)?;
    let bare = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').ok_or_else(shape)?,
        // An IPv6 address without brackets is ambiguous: the port cannot be told apart.
        None if host.contains(':') => return Err(shape()),
        None => host,
    };
    if bare.is_empty() || bare.contains(|c: char| c.is_whitespace() || c == ',') {
        return Err(shape());
    }
    match port.parse::<u16>() {
        Ok(0) | Err(_) => Err(format!("`{port}` in `{text}` is not a port: 1 to 65535")),
        Ok(port) => Ok((bare, port)),
    }
}

/// The host of an address that a server has sent, which may lack a port, or the brackets around an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The parts of `SCHEME://[[USER]:PASSWORD@]HOSTS[/PATH]`.
///
/// These are the URLs of redis-cli and etcdctl, which a parser for the web would refuse or misread: the login ends at the
/// last `@`, so a password may contain `/`, `?` and `#`, and there may be several hosts.
pub struct Url<'a> {
    /// In lower case.
    pub scheme: String,
    /// The user, `default` if none is named, and the password, both without their `%XX` escapes.
    pub login: Option<(Vec<u8>, Vec<u8>)>,
    /// The hosts and ports, unchecked.
    pub hosts: &'a str,
    /// What follows the first `/` after them.
    pub path: &'a str,
}

impl<'a> Url<'a> {
    /// `None` if the text has no scheme.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        // As in redis-cli, a single word is the password.
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let user = if user.is_empty() { "default" } else { user };
        let decoded = |text| percent_decode_str(text).collect();
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self {
            scheme: scheme.to_ascii_lowercase(),
            login: (!login.is_empty()).then(|| (decoded(user), decoded(password))),
            hosts,
            path,
        })
    }
}
