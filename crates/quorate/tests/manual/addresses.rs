//! Gives each page its own ports and directories, so that pages can be tested in parallel.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

/// Other tests and outgoing connections get lower ports. No slot and few counts are such a number.
const FIRST_PORT: u16 = 61_000;
/// `dev` needs ports that are 100 and 200 above its first one.
const PORTS_PER_PAGE: u16 = 300;
const PAGES_AT_ONCE: u16 = 13;

pub(crate) struct Addresses {
    /// What the page says, and what is used in its place.
    ports: Vec<(String, String)>,
    prefixes: Vec<(String, String)>,
    /// Keeps other pages away from these ports, also those of other processes.
    _claim: TcpListener,
}

impl Addresses {
    /// The page's directories lie below `root`.
    pub(crate) fn claim(root: &Path) -> Self {
        let deadline = Instant::now() + Duration::from_secs(600);
        loop {
            if let Some(free) = (0..PAGES_AT_ONCE).find_map(|nth| Self::try_claim(nth, root)) {
                return free;
            }
            assert!(Instant::now() < deadline, "no free ports from {FIRST_PORT} on");
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn try_claim(nth: u16, root: &Path) -> Option<Self> {
        let base = FIRST_PORT + nth * PORTS_PER_PAGE;
        let bind = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
        let claim = bind(base)?;
        let ports = (1..20).flat_map(|node| [node, node + 30, node + 50, node + 100, node + 150, node + 200]);
        let ports = ports.map(|port| (7000 + port, base + port));
        let ports = ports.chain([(6379, base + 79)]);
        let ports = ports.map(|(shown, used)| bind(used).map(|_| (shown.to_string(), used.to_string())));
        let mut prefixes = vec![("10.0.0.".to_owned(), format!("127.77.{nth}."))];
        for parent in ["/var/lib", "/etc"] {
            let used = format!("{}{parent}", root.display());
            std::fs::create_dir_all(&used).unwrap();
            prefixes.push((format!("{parent}/quorate"), format!("{used}/quorate")));
        }
        Some(Self {
            ports: ports.collect::<Option<_>>()?,
            prefixes,
            _claim: claim,
        })
    }

    /// A text of the page, with the addresses that are used.
    pub(crate) fn used(&self, text: &str) -> String {
        self.replaced(text, |(shown, used)| (shown, used))
    }

    /// A printed text, with the addresses of the page.
    pub(crate) fn shown(&self, text: &str) -> String {
        self.replaced(text, |(shown, used)| (used, shown))
    }

    fn replaced(&self, text: &str, way: fn(&(String, String)) -> (&str, &str)) -> String {
        let mut replaced = String::new();
        for piece in text.split_inclusive(|c: char| !c.is_alphanumeric()) {
            let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
            let port = self.ports.iter().map(way).find(|(from, _)| *from == word);
            replaced += port.map_or(word, |(_, to)| to);
            replaced += &piece[word.len()..];
        }
        let prefixes = self.prefixes.iter().map(way);
        prefixes.fold(replaced, |text, (from, to)| text.replace(from, to))
    }
}
