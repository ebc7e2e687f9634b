//! The TOML syntaxes that a setting's value may use, and how `serve --check` displays a value.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::ValueEnum as _;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _, Visitor};
use toml::Value;

use super::security::{Nodes, Secret};
use super::values::{
    ByteSize, HostPort, HostPorts, LabelList, LogFormat, LogSync, Members, PipelineOrder, Rate, RedisMode,
    Retention, RoleList, Switch,
};

impl<'de> Deserialize<'de> for HostPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) => text.parse().map_err(D::Error::custom),
            _ => Err(D::Error::custom(
                "it must be HOST:PORT in quotes, such as \"127.0.0.1:7001\"",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for Switch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let word = match Value::deserialize(deserializer)? {
            Value::String(word) => word,
            Value::Boolean(is_on) => is_on.to_string(),
            Value::Integer(number) => number.to_string(),
            _ => String::new(),
        };
        Self::from_str(&word, true)
            .map_err(|_| D::Error::custom("it must be on or off in quotes, or true or false"))
    }
}

/// Parses choices like flags: case-insensitively.
macro_rules! choices {
    ($($name:ident),+) => {$(
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let word = String::deserialize(deserializer)?;
                Self::from_str(&word, true).map_err(|_| {
                    let choices: Vec<String> = Self::value_variants().iter().map(Self::to_string).collect();
                    D::Error::custom(format!("`{word}` is none of {}", choices.join(", ")))
                })
            }
        }
    )+};
}

choices!(LogFormat, LogSync, PipelineOrder, RedisMode);

/// Parses a value that is comma-separated as a flag. The file may give the same string, an array of its parts, or a
/// table if the parts are `NAME=VALUE`. The value may contain a password, so only `T`'s own errors quote it.
fn list<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(deserializer: D) -> Result<T, D::Error> {
    let parts: Option<Vec<String>> = match Value::deserialize(deserializer)? {
        Value::String(text) => Some(vec![text]),
        Value::Array(parts) => parts
            .iter()
            .map(|part| part.as_str().map(str::to_owned))
            .collect(),
        Value::Table(pairs) => pairs
            .iter()
            .map(|(name, value)| Some(format!("{name}={}", value.as_str()?)))
            .collect(),
        _ => None,
    };
    match parts {
        None => Err(D::Error::custom(
            "it must be text in quotes, or a list of such texts",
        )),
        Some(parts) if parts.is_empty() => Err(D::Error::custom("the list is empty; leave the setting out")),
        Some(parts) => parts.join(",").parse().map_err(D::Error::custom),
    }
}

macro_rules! lists {
    ($($name:ident),+) => {$(
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                list(deserializer)
            }
        }
    )+};
}

lists!(Members, HostPorts, Nodes, LabelList, RoleList);

impl<'de> Deserialize<'de> for ByteSize {
    /// Takes `"16MiB"` and plain numbers.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl Visitor<'_> for Either {
            type Value = ByteSize;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number of bytes, or a text such as \"16MiB\"")
            }
            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<ByteSize, E> {
                text.parse().map_err(E::custom)
            }
            fn visit_i64<E: serde::de::Error>(self, n: i64) -> Result<ByteSize, E> {
                u64::try_from(n)
                    .map(ByteSize)
                    .map_err(|_| E::custom("a size cannot be negative"))
            }
            fn visit_u64<E: serde::de::Error>(self, n: u64) -> Result<ByteSize, E> {
                Ok(ByteSize(n))
            }
        }
        deserializer.deserialize_any(Either)
    }
}

impl<'de> Deserialize<'de> for Retention {
    /// A number gets the error that lists the forms.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        value
            .as_str()
            .unwrap_or_default()
            .parse()
            .map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) => text.parse().map_err(D::Error::custom),
            Value::Integer(bytes) => bytes.to_string().parse().map_err(D::Error::custom),
            _ => Err(D::Error::custom(
                "it must be \"auto\", a number of bytes, or a text such as \"64MiB\"",
            )),
        }
    }
}

/// Displays a value in flag syntax, without secrets.
pub(super) trait Shown {
    fn shown(&self) -> String;
}

macro_rules! shown_as_displayed {
    ($($name:ty),+) => {$(
        impl Shown for $name {
            fn shown(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

shown_as_displayed!(
    u32, u64, f64, String, ByteSize, HostPort, Members, Rate, Retention, RoleList
);
shown_as_displayed!(LogFormat, LogSync, PipelineOrder, RedisMode, Switch);

impl Shown for PathBuf {
    fn shown(&self) -> String {
        self.display().to_string()
    }
}

impl Shown for LabelList {
    fn shown(&self) -> String {
        let labels = self
            .0
            .iter()
            .map(|(name, value)| format!("{}={}", name.escape_ascii(), value.escape_ascii()));
        labels.collect::<Vec<_>>().join(",")
    }
}

impl Shown for Secret {
    fn shown(&self) -> String {
        quorate_acl::PLACEHOLDER.to_owned()
    }
}

impl Shown for Nodes {
    fn shown(&self) -> String {
        self.0.shown()
    }
}
