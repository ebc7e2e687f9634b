//! The options of CLIENT TRACKING, with Redis's rules and errors.

use bytes::Bytes;

use crate::failure::{self, Failure, Text};
use crate::wire::{Args, parse_i64};

/// The limits on the number of a connection's prefixes, and on their total length.
const PREFIXES_MAX: usize = 1024;
const PREFIX_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    pub(super) bcast: bool,
    pub(super) optin: bool,
    pub(super) optout: bool,
    pub(super) noloop: bool,
    pub(super) redirect: Option<i64>,
    /// Sorted. None is a prefix of another, except for the empty one.
    prefixes: Vec<Bytes>,
    prefix_bytes: usize,
}

impl Options {
    /// Parses CLIENT TRACKING, given the options in effect. `None` means OFF.
    pub(super) fn parse(args: &Args, before: Option<&Self>) -> Result<Option<Self>, Text> {
        let syntax = || Failure::Syntax.to_string().into_bytes();
        let (mut options, mut prefixes) = (Self::default(), Vec::new());
        let mut words = args.iter().skip(3);
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => options.bcast = true,
                b"optin" => options.optin = true,
                b"optout" => options.optout = true,
                b"noloop" => options.noloop = true,
                b"prefix" => prefixes.push(words.next().ok_or_else(syntax)?),
                b"redirect" => {
                    let client = parse_i64(words.next().ok_or_else(syntax)?);
                    if options.redirect.is_some() {
                        return Err("ERR A client can only redirect to a single other client".into());
                    }
                    options.redirect = Some(client.ok_or("ERR value is not an integer or out of range")?);
                }
                _ => return Err(syntax()),
            }
        }
        match &args.get(2).to_ascii_lowercase()[..] {
            b"on" => {}
            b"off" => return Ok(None),
            _ => return Err(syntax()),
        }
        if !options.bcast && !prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".into());
        }
        options.check_modes(before)?;
        if options.bcast {
            options.set_prefixes(before.map_or(&[], Self::prefixes), &prefixes)?;
        }
        Ok(Some(options))
    }

    fn check_modes(&self, before: Option<&Self>) -> Result<(), String> {
        let switch = |what| {
            Err(format!(
                "ERR You can't switch {what} before disabling tracking for this client, and then re-enabling it with a \
                 different mode."
            ))
        };
        if before.is_some_and(|before| before.bcast != self.bcast) {
            switch("BCAST mode on/off")
        } else if self.bcast && (self.optin || self.optout) {
            Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into())
        } else if self.optin && self.optout {
            Err("ERR You can't specify both OPTIN mode and OPTOUT mode".into())
        } else if before.is_some_and(|before| self.optin && before.optout || self.optout && before.optin) {
            switch("OPTIN/OPTOUT mode")
        } else {
            Ok(())
        }
    }

    fn set_prefixes(&mut self, old: &[Bytes], new: &[&[u8]]) -> Result<(), Text> {
        let old = old.iter().map(|prefix| &prefix[..]);
        let all = old.clone().chain(new.iter().copied());
        self.prefix_bytes = all.clone().map(<[u8]>::len).sum();
        if old.len() + new.len() > PREFIXES_MAX || self.prefix_bytes > PREFIX_BYTES_MAX {
            return Err(format!(
                "ERR a client has at most {PREFIXES_MAX} prefixes, of {PREFIX_BYTES_MAX} bytes together"
            )
            .into());
        }
        for (at, prefix) in new.iter().enumerate() {
            let existing = old.clone().map(|other| (other, "an existing prefix '"));
            let provided = new[at + 1..]
                .iter()
                .map(|other| (*other, "another provided prefix '"));
            let mut others = existing.chain(provided);
            if let Some((other, which)) =
                others.find(|(other, _)| other.starts_with(prefix) || prefix.starts_with(other))
            {
                let first = failure::quoting("ERR Prefix '", prefix, "' overlaps with ");
                let second =
                    failure::quoting(which, other, "'. Prefixes for a single client must not overlap.");
                return Err([first, second].concat());
            }
        }
        self.prefixes = all.map(Bytes::copy_from_slice).collect();
        self.prefixes.extend(new.is_empty().then(Bytes::new));
        self.prefixes.sort_unstable();
        self.prefixes.dedup();
        Ok(())
    }

    pub(super) fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    pub(super) fn bytes(&self) -> usize {
        self.prefix_bytes + size_of_val(self.prefixes())
    }

    /// The prefixes that a key has: at most the empty one and one other.
    pub(super) fn prefixes_of(&self, key: &Bytes) -> impl Iterator<Item = &Bytes> {
        let before = &self.prefixes[..self.prefixes.partition_point(|prefix| prefix <= key)];
        let candidates = before
            .first()
            .into_iter()
            .chain(before.iter().skip(1).next_back());
        candidates.filter(move |prefix| key.starts_with(prefix))
    }

    /// Whether the client caches what it reads next. CLIENT CACHING reverses the default of OPTIN and OPTOUT.
    pub(super) fn caches(&self, is_caching_reversed: bool) -> bool {
        if is_caching_reversed {
            !self.optout
        } else {
            !self.optin
        }
    }
}
