//! Finds settings that were given but have no effect. They only cause warnings, since one file may be used for many
//! nodes and many starts.

use quorate_proto::ZONE;

use super::ServerConfig;
use crate::memory;

const FIRST_START_ONLY: &str = "it counts only when a cluster is formed";

impl ServerConfig {
    /// Whether a flag, a variable or the file has this key.
    pub(crate) fn is_given(&self, key: &str) -> bool {
        debug_assert!(super::settings::SETTINGS.contains_key(key), "{key} is no setting");
        self.given.contains(&key)
    }

    /// Returns a warning for each ignored setting. The arguments say what the data directory contains.
    pub(crate) fn ignored(&self, has_store: bool, has_peers: bool) -> Vec<String> {
        let (joins, bootstraps) = (!self.join.is_empty(), self.bootstrap.is_some());
        let rules = [
            // With `--bootstrap` it is checked, as a part of the cluster's id.
            ("shards", !bootstraps && (has_store || joins), FIRST_START_ONLY),
            (
                "store_id",
                joins && !has_store,
                "a store that joins gets its id from the cluster",
            ),
            ("bootstrap_token", !bootstraps, "there is no --bootstrap"),
            (
                "join",
                has_store && !has_peers,
                "the data directory holds a cluster of its own, and only an empty one can join",
            ),
            ("join_token", !joins, "there is no --join"),
            (
                "new_cluster",
                self.new_cluster && has_store,
                "the data directory holds a store",
            ),
            (
                "plain_peers",
                self.plain_peers && !self.security.authenticates_peers(),
                "without --cluster-secret-file or --tls-ca no peer encrypts",
            ),
            ("replace_after_s", !self.schedule, "schedule is off"),
            ("split_by_load", !self.schedule, "schedule is off"),
            (
                "merge_after_s",
                !self.schedule || self.split_bytes == 0,
                "schedule is off, or split_bytes is 0",
            ),
            (
                "move_busy_databases",
                !self.schedule || !self.split_by_load || self.split_bytes == 0,
                "schedule or split_by_load is off, or split_bytes is 0",
            ),
            (
                "cache_bytes",
                self.cache_bytes > memory::for_cache(memory::usable_bytes()),
                "it is more than a quarter of the memory, and the node takes no more than that",
            ),
        ];
        rules
            .into_iter()
            .filter(|(key, is_ignored, _)| *is_ignored && self.is_given(key))
            .map(|(key, _, why)| format!("{key} is ignored: {why}"))
            .chain(self.ignored_zone())
            .collect()
    }

    /// The warning for a label that seems to name the zone, such as `Zone` or `topology.kubernetes.io/zone`, on a store
    /// that has no `zone`.
    fn ignored_zone(&self) -> Option<String> {
        let looks_like_zone = |name: &str| {
            let name = name.to_ascii_lowercase();
            name.contains("zone") || name.split(['/', '.', ':', '-', '_']).any(|word| word == "az")
        };
        let mut names = self.labels.keys().map(|name| String::from_utf8_lossy(name));
        let name = names.find(|name| looks_like_zone(name))?;
        (!self.labels.contains_key(ZONE)).then(|| {
            format!("the label {name} is ignored: replicas are spread only by a label whose name is exactly `zone`")
        })
    }

    /// The warning for `replicas`, which is known only once the controller has reported the cluster's number.
    pub(crate) fn ignored_replicas(&self, of_cluster: u8) -> Option<String> {
        (self.is_given("replicas") && self.replicas != u32::from(of_cluster)).then(|| {
            format!(
                "replicas is ignored: {FIRST_START_ONLY}, and this one has {of_cluster}, not {}",
                self.replicas
            )
        })
    }
}
