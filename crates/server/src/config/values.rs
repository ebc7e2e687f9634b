//! The types that setting values are parsed into, from flags and from TOML.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::num::TryFromIntError;
use std::str::FromStr;

use bytes::Bytes;
use clap::ValueEnum;
use quorate_proto::{LABEL_BYTES_MAX, LABELS_MAX, Labels, Roles, are_labels};

/// How Redis clients are served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum RedisMode {
    /// Every node serves all keys, and forwards requests to the leader if necessary.
    Proxy,
    /// A node answers MOVED for keys that it does not lead, as in Redis Cluster.
    Cluster,
    /// As `proxy`, but databases 0 to 14 are kept together, each in one shard, so that their transactions need no
    /// coordinator. See [commands.md](../commands.md#modes).
    Single,
}

/// How far the commands of a pipeline keep their order across slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum PipelineOrder {
    /// Only commands that share a slot keep their order.
    Slot,
    /// Also, pushes, messages, scripts and transactions follow the writes before them.
    Work,
    /// All commands keep their order, as in Redis.
    Full,
}

/// Who syncs the Raft log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum LogSync {
    /// The reactor while syncs are quick, the log thread when they are slow.
    Auto,
    /// Always the reactor.
    Inline,
    /// Always the log thread.
    Thread,
}

/// Form of the log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object per line.
    Json,
}

/// `on` or `off`, also in the words of TOML and of `redis.conf`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Switch {
    #[value(aliases = ["true", "yes", "1"])]
    On,
    #[value(aliases = ["false", "no", "0"])]
    Off,
}

impl From<Switch> for bool {
    fn from(switch: Switch) -> Self {
        switch == Switch::On
    }
}

/// Displays each choice under the name that selects it.
macro_rules! display_by_name {
    ($($choice:ident),+) => {$(
        impl fmt::Display for $choice {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let value = self.to_possible_value();
                f.write_str(value.as_ref().map_or("", |value| value.get_name()))
            }
        }
    )+};
}

display_by_name!(RedisMode, PipelineOrder, LogSync, LogFormat, Switch);

/// A [`quorate_proto::Retention`] that can be read from a file of settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Retention(pub quorate_proto::Retention);

impl FromStr for Retention {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// `host:port`. The host is a name or an address and is resolved when it is used, not when it is read, because
/// what a name means may change while the node runs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HostPort {
    /// A name, an IPv4 address or an IPv6 address without brackets.
    pub host: String,
    /// Never 0.
    pub port: u16,
}

impl HostPort {
    /// A loopback address.
    pub(super) fn local(port: u16) -> Self {
        Self {
            host: "127.0.0.1".to_owned(),
            port,
        }
    }
}

/// Resolves the name to its first address. This blocks on the system's resolver without a timeout, so it is only for
/// the node's own listening addresses, without which it cannot start anyway.
impl TryFrom<HostPort> for SocketAddr {
    type Error = String;

    fn try_from(address: HostPort) -> Result<Self, String> {
        let mut found = (address.host.as_str(), address.port)
            .to_socket_addrs()
            .map_err(|error| format!("it does not resolve: {error}"))?;
        found.next().ok_or_else(|| "the name has no address".to_owned())
    }
}

impl From<SocketAddr> for HostPort {
    fn from(addr: SocketAddr) -> Self {
        Self {
            host: addr.ip().to_string(),
            port: addr.port(),
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, port) = quorate_text::host_and_port(text)?;
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// A number of bytes: `4096`, `64KiB`, `16MiB`, `1GiB` (`M` and, as in Redis, `MB` mean `MiB`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ByteSize(pub u64);

impl ByteSize {
    pub(super) const fn kib(n: u64) -> Self {
        Self(n << 10)
    }

    pub(super) const fn mib(n: u64) -> Self {
        Self(n << 20)
    }

    pub(super) const fn gib(n: u64) -> Self {
        Self(n << 30)
    }
}

impl From<ByteSize> for u64 {
    fn from(size: ByteSize) -> Self {
        size.0
    }
}

impl TryFrom<ByteSize> for usize {
    type Error = TryFromIntError;

    fn try_from(size: ByteSize) -> Result<Self, TryFromIntError> {
        size.0.try_into()
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let n = self.0;
        for (unit, shift) in [("GiB", 30), ("MiB", 20), ("KiB", 10)] {
            if n != 0 && n.trailing_zeros() >= shift {
                return write!(f, "{}{unit}", n >> shift);
            }
        }
        write!(f, "{n}")
    }
}

impl FromStr for ByteSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let shift = match unit.trim_start().to_ascii_lowercase().as_str() {
            "" | "b" => 0,
            "k" | "kb" | "kib" => 10,
            "m" | "mb" | "mib" => 20,
            "g" | "gb" | "gib" => 30,
            "t" | "tb" | "tib" => 40,
            _ => {
                return Err(format!(
                    "`{text}` is not a size: a whole number of bytes, or 64KiB, 16MiB, 1GiB"
                ));
            }
        };
        number
            .parse::<u64>()
            .ok()
            .and_then(|n| n.checked_mul(1 << shift))
            .map(ByteSize)
            .ok_or_else(|| format!("`{text}` is not a size: a whole number of bytes, or 64KiB, 16MiB, 1GiB"))
    }
}

/// Bytes per second, or `auto` for a rate that the node adapts by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rate {
    Auto,
    Fixed(ByteSize),
}

impl From<Rate> for Option<u64> {
    fn from(rate: Rate) -> Self {
        match rate {
            Rate::Auto => None,
            Rate::Fixed(size) => Some(size.0),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(size) => size.fmt(f),
        }
    }
}

impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const MAX: ByteSize = ByteSize::gib(1 << 10);
        match text.parse() {
            Ok(size) if size <= MAX => Ok(Self::Fixed(size)),
            Err(_) if text.trim().eq_ignore_ascii_case("auto") => Ok(Self::Auto),
            _ => Err(format!(
                "`{text}` is not a rate: auto, or a size from 0 to {MAX}, such as 64MiB"
            )),
        }
    }
}

/// An initial member of a cluster: the store's id and its peer address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Counted from 1.
    pub store: u64,
    /// Its `--peer` address as the others see it.
    pub peer: HostPort,
}

/// `1=host:port,2=host:port,3=host:port`, sorted by id; ids are distinct and not 0, addresses distinct.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members(pub Vec<Member>);

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, member) in self.0.iter().enumerate() {
            write!(
                f,
                "{}{}={}",
                if i == 0 { "" } else { "," },
                member.store,
                member.peer
            )?;
        }
        Ok(())
    }
}

/// `host:port,host:port`, at least one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostPorts(pub Vec<HostPort>);

impl fmt::Display for HostPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.0.iter().map(HostPort::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

impl FromStr for HostPorts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.split(',')
            .map(|part| part.trim().parse())
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

/// `name=value,name=value`, validated by [`are_labels`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LabelList(pub Labels);

impl FromStr for LabelList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut labels = Labels::new();
        for part in text.split(',').map(str::trim) {
            let (name, value) = part
                .split_once('=')
                .ok_or_else(|| format!("`{part}` is not NAME=VALUE, such as zone=a"))?;
            let copy = |text: &str| Bytes::copy_from_slice(text.as_bytes());
            let label = Labels::from([(copy(name), copy(value))]);
            if !are_labels(&label) {
                return Err(format!(
                    "`{part}` is not a label: name and value have 1 to {LABEL_BYTES_MAX} letters, digits and - _ . / :"
                ));
            }
            if labels.contains_key(name.as_bytes()) {
                return Err(format!("label {name} is given twice"));
            }
            labels.extend(label);
        }
        if labels.len() > LABELS_MAX {
            return Err(format!(
                "{} labels; a store has at most {LABELS_MAX}",
                labels.len()
            ));
        }
        Ok(Self(labels))
    }
}

/// `controller`, `store` or `controller,store`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoleList(pub Roles);

impl From<RoleList> for Roles {
    fn from(RoleList(roles): RoleList) -> Self {
        roles
    }
}

impl fmt::Display for RoleList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for RoleList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.parse().map(Self)
    }
}

impl FromStr for Members {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut members = Vec::new();
        for part in text.split(',').map(str::trim) {
            let (id, peer) = part
                .split_once('=')
                .ok_or_else(|| format!("`{part}` is not ID=HOST:PORT, such as 1=10.0.0.1:7101"))?;
            let store = id
                .trim()
                .parse::<u64>()
                .ok()
                .filter(|id| *id > 0)
                .ok_or_else(|| format!("`{id}` in `{part}` is not a store id: a whole number from 1"))?;
            members.push(Member {
                store,
                peer: peer.trim().parse()?,
            });
        }
        members.sort_by_key(|m| m.store);
        for (i, a) in members.iter().enumerate() {
            for b in &members[i + 1..] {
                if a.store == b.store {
                    return Err(format!("store {} is listed twice", a.store));
                }
                if a.peer == b.peer {
                    return Err(format!(
                        "stores {} and {} have the same address {}",
                        a.store, b.store, a.peer
                    ));
                }
            }
        }
        Ok(Self(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_port_reads_names_and_both_address_families() {
        for text in ["127.0.0.1:7001", "node-1.example:7001", "[::1]:7001"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "7001",
            ":7001",
            "host:",
            "host:0",
            "host:65536",
            "::1:7001",
            "[::1:7001",
            "a b:1",
        ] {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_read_units_and_refuse_what_does_not_fit() {
        assert_eq!("64KiB".parse(), Ok(ByteSize(64 << 10)));
        assert_eq!("16 MiB".parse(), Ok(ByteSize(16 << 20)));
        assert_eq!("2g".parse(), Ok(ByteSize(2 << 30)));
        assert_eq!("4096".parse(), Ok(ByteSize(4096)));
        assert_eq!(ByteSize(64 << 20).to_string(), "64MiB");
        for text in ["", "MiB", "-1", "1.5MiB", "16MB?", "99999999999GiB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn labels_are_names_and_values() {
        let labels: LabelList = "zone=a, rack=r-1/2".parse().unwrap();
        let of = |name: &str| labels.0[name.as_bytes()].clone();
        assert_eq!((of("zone"), of("rack")), ("a".into(), "r-1/2".into()));
        let many: Vec<String> = (0..17).map(|i| format!("l{i}=x")).collect();
        for (text, why) in [
            ("", "not NAME=VALUE"),
            ("zone", "not NAME=VALUE"),
            ("zone=", "not a label"),
            ("=a", "not a label"),
            ("zone=a b", "not a label"),
            ("zone=a=b", "not a label"),
            (&format!("zone={}", "x".repeat(65)), "1 to 64"),
            ("zone=a,zone=b", "given twice"),
            (&many.join(","), "at most 16"),
        ] {
            let error = text.parse::<LabelList>().unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn members_are_sorted_and_distinct() {
        let members: Members = "2=b:2, 1=a:1".parse().unwrap();
        assert_eq!(members.to_string(), "1=a:1,2=b:2");
        for (text, why) in [
            ("1=a:1,1=b:2", "listed twice"),
            ("1=a:1,2=a:1", "same address"),
            ("0=a:1", "not a store id"),
            ("a:1", "not ID=HOST:PORT"),
            ("1=a", "not HOST:PORT"),
        ] {
            let error = text.parse::<Members>().unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
