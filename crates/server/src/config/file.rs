//! Reads the configuration file.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use serde::de::IgnoredAny;
use toml::Spanned;

use super::settings::SETTINGS;
use super::{ConfigError, ConfigLayer};

/// A longer file cannot be a configuration file.
const BYTES_MAX: u64 = 1 << 20;

impl ConfigLayer {
    /// Reads a TOML file. Unknown keys are an error: a misspelled setting that silently does nothing is worse
    /// than a node that does not start.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|source| ConfigError::Read {
                path: path.to_owned(),
                source,
            })?;
        let layer = parse(&bytes).map_err(|(at, reason)| ConfigError::File {
            path: path.to_owned(),
            line: bytes[..at].split(|byte| *byte == b'\n').count(),
            reason,
        })?;
        if layer.has_secret() {
            quorate_tls::check_private(path).map_err(|error| ConfigError::Unusable(error.to_string()))?;
        }
        Ok(layer)
    }
}

/// Parses the file. An error comes with the byte offset of the mistake.
fn parse(bytes: &[u8]) -> Result<ConfigLayer, (usize, String)> {
    if bytes.len() as u64 > BYTES_MAX {
        return Err((
            0,
            "the file has more than 1 MiB, so it is no list of settings".to_owned(),
        ));
    }
    // The parser skips a mark of UTF-8 itself, and counts it in the offsets of errors.
    quorate_text::without_mark(bytes).map_err(|why| (0, why.to_owned()))?;
    let text = std::str::from_utf8(bytes).map_err(|error| {
        (
            error.valid_up_to(),
            "this is not UTF-8; save the file as UTF-8".to_owned(),
        )
    })?;
    let located = |error: toml::de::Error| {
        (
            error.span().map_or(0, |span| span.start),
            error.message().replace('\n', " "),
        )
    };
    let keys: BTreeMap<Spanned<String>, IgnoredAny> = toml::from_str(text).map_err(located)?;
    let mut keys: Vec<(usize, &str)> = keys
        .keys()
        .map(|key| (key.span().start, &key.get_ref()[..]))
        .collect();
    keys.sort_unstable();
    if let Some((at, key)) = keys.iter().find(|(_, key)| !SETTINGS.contains_key(key)) {
        return Err((*at, unknown(key, text[..*at].ends_with('['))));
    }
    toml::from_str(text).map_err(located).map_err(|(at, reason)| {
        match keys.iter().rfind(|(begin, _)| *begin <= at) {
            Some((_, key)) => (at, format!("{key}: {reason}")),
            None => (at, reason),
        }
    })
}

fn unknown(key: &str, is_section: bool) -> String {
    if is_section {
        return format!("there is no section [{key}]; all settings stand at the top of the file");
    }
    let typed = key.to_lowercase().replace('-', "_");
    let typed = typed.trim_start_matches("quorate_").trim_start_matches('_');
    let of_redis = match typed {
        "bind" | "port" => Some("listen"),
        "dir" => Some("data"),
        _ => None,
    };
    let distances = SETTINGS
        .keys()
        .map(|known| (strsim::osa_distance(typed, known), *known));
    let near = distances
        .min()
        .filter(|(distance, _)| *distance <= 1 + typed.len() / 5);
    let longer = || {
        SETTINGS
            .keys()
            .copied()
            .find(|known| known.starts_with(&format!("{typed}_")) || typed.starts_with(&format!("{known}_")))
    };
    match of_redis.or(near.map(|(_, known)| known)).or_else(longer) {
        Some(meant) => format!("there is no setting `{key}`; did you mean `{meant}`?"),
        None => format!("there is no setting `{key}`; `quorate serve --help` lists them"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> String {
        let layer = parse(text.as_bytes()).unwrap();
        format!("{:?} {:?}", layer.values(), layer.join.map(|nodes| nodes.0.0))
    }

    #[test]
    fn forms_that_people_type_mean_the_same() {
        for (one, other) in [
            ("leases = 'off'", "leases = false"),
            ("leases = 'False'", "leases = 0"),
            ("plain_peers = 'yes'", "plain_peers = true"),
            ("join = ['a:1', 'b:2']", "join = 'a:1,b:2'"),
            ("bootstrap = ['2=b:2', '1=a:1']", "bootstrap = '1=a:1,2=b:2'"),
            ("log_format = 'JSON'", "log_format = 'json'"),
            ("roles = ['store']", "roles = 'store'"),
            (
                "label = ['zone=a', 'disk=ssd']",
                "label = { disk = 'ssd', zone = 'a' }",
            ),
            ("cache_bytes = '64MB'", "cache_bytes = 67108864"),
            ("\u{feff}tick_ms = 20\r\n", "tick_ms = 20"),
        ] {
            assert_eq!(values(one), values(other), "{one}");
            assert_ne!(values(one), values(""), "{one}");
        }
    }

    #[test]
    fn what_is_wrong_is_named_with_its_cure() {
        for (text, wanted) in [
            (&b"tick-ms = 20"[..], "did you mean `tick_ms`?"),
            (b"QUORATE_DATA = 'd'", "did you mean `data`?"),
            (b"data_dir = 'd'", "did you mean `data`?"),
            (b"request_timeout = 1", "did you mean `request_timeout_ms`?"),
            (b"port = 1", "did you mean `listen`?"),
            (b"colour = 1", "--help` lists them"),
            (b"[server]\ndata = 'd'", "no section [server]"),
            (b"data = 'd'\nleases = 'maybe'", "leases: it must be on or off"),
            (b"join = []", "join: the list is empty"),
            (b"join = ['redis://:hush@a', 1]", "join: it must be text"),
            (b"\xff\xfed\0", "UTF-16"),
            (b"data = '\xe4'", "not UTF-8"),
        ] {
            let (_, error) = parse(text).unwrap_err();
            assert!(error.contains(wanted) && !error.contains("hush"), "{error}");
        }
    }
}
