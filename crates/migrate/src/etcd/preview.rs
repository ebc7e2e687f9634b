//! The dry run of an import from etcd: what would be copied, which prefixes it is under, and what would be refused.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::KeyValue;
use quorate_model_etcd::messages::inner::{BackupPage, PrefixUsage, State};
use quorate_model_etcd::{Usage, check_page, prefix_of};

use super::source::{Source, retry};
use super::users::Logins;
use super::{Prefixes, Sides, ZERO, key_after};
use crate::failure::Failure;

/// The most refused keys that are named.
const NAMED_MAX: usize = 20;

/// What an etcd or a snapshot file has under the prefixes.
#[derive(Default)]
pub struct Preview {
    /// The revision at which it was read.
    pub revision: i64,
    /// The keys.
    pub keys: u64,
    /// The size of the keys and their values.
    pub bytes: u64,
    /// The ids of their leases. Without a prefix, the leases that have no key are imported too.
    pub leases: BTreeSet<i64>,
    /// The sizes by the next part of their paths.
    pub prefixes: Usage,
    /// How many keys a key space cannot hold.
    pub refused: u64,
    /// The first of them, each with the reason.
    pub reasons: Vec<String>,
    /// What would become of the users and roles, if they are wanted.
    pub logins: Option<Logins>,
}

impl Preview {
    pub(super) fn add(&mut self, pair: KeyValue, prefixes: &Prefixes) {
        let Some(within) = prefixes.of(&pair.key) else {
            return;
        };
        let (key, bytes) = (pair.key.clone(), (pair.key.len() + pair.value.len()) as u64);
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
        self.leases.extend(Some(pair.lease).filter(|id| *id != 0));
        self.prefixes.add(PrefixUsage {
            prefix: Bytes::copy_from_slice(prefix_of(&key, within, 1)),
            keys: 1,
            live_bytes: bytes,
            history_bytes: 0,
        });
        let page = BackupPage {
            revision: self.revision,
            kvs: vec![pair],
            ..BackupPage::default()
        };
        if let Err(error) = check_page(&page) {
            self.refused += 1;
            if self.reasons.len() < NAMED_MAX {
                let start = key[..key.len().min(100)].escape_ascii();
                self.reasons.push(format!("key \"{start}\": {}", error.reason()));
            }
        }
    }

    /// The size that the keys and their leases would count towards a quota.
    #[must_use]
    pub fn quota_bytes(&self) -> u64 {
        State::restored_bytes(self.bytes, self.leases.len() as u64)
    }
}

impl Sides<'_> {
    /// Reads the running etcd as an import would, and changes nothing.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn preview(&self) -> Result<Preview, Failure> {
        let mut source = Source::connect(self)?;
        let mut preview = Preview {
            revision: retry(&mut source, |source| source.revision())?,
            ..Preview::default()
        };
        let mut next = Some(ZERO);
        while let Some(key) = next {
            let page = retry(&mut source, |source| source.page(&key, preview.revision))?;
            source.note_progress();
            next = page.kvs.last().filter(|_| page.more).map(key_after);
            page.kvs
                .into_iter()
                .for_each(|pair| preview.add(pair, &self.prefixes));
        }
        let leases = retry(&mut source, |source| source.leases(&preview.leases))?;
        preview.leases.extend(leases.iter().map(|lease| lease.id));
        preview.logins = self.plan_users(&retry(&mut source, |source| source.auth())?);
        Ok(preview)
    }
}
