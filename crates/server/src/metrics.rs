//! Renders the node's status in Prometheus's text format.

mod etcd;
mod grpc;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::UNIX_EPOCH;

use quorate_resp::histogram::{BOUNDS_US, Histogram};
use quorate_storage::engine::EngineFigures;
use quorate_store::Counter;

pub(crate) use self::etcd::as_etcd;
use crate::health::{Saturation, WaitingClient};
use crate::process::Usage;
use crate::shard_figures::{IndexFigures, Indexes};
use crate::status::{NodeStatus, ShardRole, ShardRow, Shared};

/// All metrics in Prometheus's text format. Names are `quorate_<component>_<what>_<unit>`, except for the standard
/// `process_…` metrics and those that etcd has.
#[must_use]
pub fn prometheus(shared: &Shared) -> String {
    let mut out = Exposition::default();
    out.family(
        "quorate_node_build_info",
        "Always 1; the label says which version runs.",
        [(format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION")), 1.0)],
    );
    out.value(
        "quorate_node_uptime_seconds",
        "Since the process started.",
        shared.uptime_s() as f64,
    );
    out.value(
        "quorate_node_ready_bool",
        "1 while /readyz says ready.",
        f64::from(shared.ready().is_ok()),
    );
    out.process(shared);
    out.grpc(&shared.grpc);
    out.coprocessor(&shared.grpc.memory.coprocessor);
    if let Some(status) = shared.status() {
        out.value(
            "quorate_node_store_id",
            "The id of this node's store.",
            status.store as f64,
        );
        out.durations(&status);
        for counter in status.counters.all() {
            out.counter(&counter);
        }
        out.disk(&status);
        out.engine(&status.engine);
        out.cluster(&status);
        out.health(shared);
        out.saturation(&status.shards);
        out.shards(&status.shards);
        out.indexes(&shared.figures.indexes());
        out.key_spaces(shared);
        out.etcd_member(shared, &status, None);
    }
    out.text
}

/// Writes families of the text format: a HELP and a TYPE line, then one line for each set of labels.
#[derive(Default)]
struct Exposition {
    text: String,
}

impl Exposition {
    fn value(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, help, [("", value)]);
    }

    fn family<L: AsRef<str>>(&mut self, name: &str, help: &str, rows: impl IntoIterator<Item = (L, f64)>) {
        let kind = if name.ends_with("_total") {
            "counter"
        } else {
            "gauge"
        };
        self.head(name, help, kind);
        for (labels, value) in rows {
            self.line(name, labels.as_ref(), value);
        }
    }

    fn head(&mut self, name: &str, help: &str, kind: &str) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn line(&mut self, name: &str, labels: &str, value: f64) {
        let _ = writeln!(self.text, "{name}{labels} {value}");
    }

    /// Writes no sample if the value is unknown.
    fn if_known(&mut self, name: &str, help: &str, value: Option<u64>) {
        self.family(name, help, value.map(|value| ("", value as f64)));
    }

    /// Each label in `labels` must end with a comma.
    fn histogram(&mut self, name: &str, labels: &str, histogram: &Histogram) {
        let bounds = BOUNDS_US.map(|us| (us as f64 / 1e6).to_string());
        let bounds = bounds.iter().map(String::as_str).chain(["+Inf"]);
        let mut total = 0;
        for (bound, count) in bounds.zip(histogram.counts) {
            total += count;
            self.line(name, &format!("_bucket{{{labels}le=\"{bound}\"}}"), total as f64);
        }
        let labels = labels
            .strip_suffix(',')
            .map_or(String::new(), |labels| format!("{{{labels}}}"));
        self.line(name, &format!("_sum{labels}"), histogram.sum_us as f64 / 1e6);
        self.line(name, &format!("_count{labels}"), total as f64);
    }

    fn durations(&mut self, status: &NodeStatus) {
        let name = "quorate_client_command_duration_seconds";
        self.head(
            name,
            "From the start of a command until its reply is ready.",
            "histogram",
        );
        for (family, access, histogram) in status.latencies.used() {
            self.histogram(
                name,
                &format!("family=\"{family}\",access=\"{access}\","),
                histogram,
            );
        }
        let name = "quorate_log_sync_duration_seconds";
        self.head(name, "How long syncs of the Raft log take.", "histogram");
        self.histogram(name, "", &status.sync_times);
    }

    fn process(&mut self, shared: &Shared) {
        let usage = Usage::read();
        self.value(
            "process_cpu_seconds_total",
            "CPU time, user and system.",
            usage.cpu_s,
        );
        let account = shared.account.get();
        let started = shared.started_wall.duration_since(UNIX_EPOCH).ok();
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Resident memory.",
                Some(usage.resident_bytes),
            ),
            (
                "process_virtual_memory_bytes",
                "Virtual memory.",
                Some(usage.virtual_bytes),
            ),
            ("process_open_fds", "Open files and sockets.", usage.open_files),
            (
                "process_max_fds",
                "The limit of open files and sockets.",
                usage.open_files_max,
            ),
            (
                "process_start_time_seconds",
                "When the node started, since the Unix epoch.",
                started.map(|since| since.as_secs()),
            ),
            (
                "quorate_node_working_memory_bytes",
                "Memory of requests, replies, scripts and unapplied entries.",
                account.map(|account| account.used()),
            ),
            (
                "quorate_node_working_memory_max_bytes",
                "The working memory beyond which work waits.",
                account.map(|account| account.bytes_max()),
            ),
        ] {
            self.if_known(name, help, value);
        }
    }

    fn counter(&mut self, counter: &Counter) {
        let is_time = counter.metric.contains("_seconds");
        let unit = if is_time { 1e6 } else { 1.0 };
        self.value(counter.metric, counter.help, counter.value as f64 / unit);
    }

    fn disk(&mut self, status: &NodeStatus) {
        self.value(
            "quorate_disk_available_bytes",
            "Free on the log's disk; -1 when unknown.",
            status.disk_available_bytes.map_or(-1.0, |bytes| bytes as f64),
        );
        self.value(
            "quorate_disk_low_space_bytes",
            "The setting low_space_bytes.",
            status.disk_low_space_bytes as f64,
        );
        self.value(
            "quorate_disk_full_bool",
            "1 when less is left than low_space_bytes.",
            f64::from(status.disk_full),
        );
        self.value(
            "quorate_disk_slow_bool",
            "1 while the disk is much slower than those of the other nodes, and for a healthy period afterwards.",
            f64::from(status.disk_slow),
        );
        self.value(
            "quorate_disk_sync_seconds",
            "How long syncs of the log have taken in the last second; 0 while there are none.",
            status.disk.disk_sync_us as f64 / 1e6,
        );
        self.value(
            "quorate_disk_peers_sync_seconds",
            "The median of that on the other nodes; -1 unless this node's syncs take long enough to compare.",
            status.disk.disk_peers_sync_us.map_or(-1.0, |us| us as f64 / 1e6),
        );
        self.value(
            "quorate_disk_hung_seconds",
            "How long the disk has hung; 0 unless it does.",
            status.disk.disk_hung_s.unwrap_or(0) as f64,
        );
        self.value(
            "quorate_engine_stalled_seconds",
            "How long the state engine has been stalled; 0 while it makes progress.",
            status.engine_stalled_s.unwrap_or(0) as f64,
        );
    }

    fn engine(&mut self, engine: &EngineFigures) {
        let figures = [
            (
                "quorate_engine_cache_capacity_bytes",
                "The part of cache_bytes that is for blocks of tables.",
                engine.cache_capacity_bytes,
            ),
            (
                "quorate_engine_cache_data_bytes",
                "Cached blocks of data.",
                engine.cache_data_bytes,
            ),
            (
                "quorate_engine_cache_index_bytes",
                "Cached filters and indexes. At three quarters of the capacity they no longer fit.",
                engine.cache_index_bytes,
            ),
            (
                "quorate_engine_cache_hits_total",
                "Blocks of data that were found in the cache.",
                engine.cache_hits,
            ),
            (
                "quorate_engine_cache_misses_total",
                "Blocks that were read from the page cache or the disk.",
                engine.cache_misses,
            ),
            (
                "quorate_engine_cold_reads_total",
                "Reads that a worker gave up because it might have waited for a block.",
                engine.cold_reads,
            ),
            (
                "quorate_engine_skipped_deletes_total",
                "Tombstones passed over by scans that met mostly those.",
                engine.skipped_deletes,
            ),
            (
                "quorate_engine_unflushed_bytes",
                "Memtables that are not flushed yet.",
                engine.unflushed_bytes,
            ),
            (
                "quorate_engine_tables_bytes",
                "Data in tables, after compression.",
                engine.table_bytes,
            ),
            (
                "quorate_engine_dead_bytes",
                "The part of the tables that is deleted or overwritten, estimated from a sample.",
                engine.dead_bytes,
            ),
            (
                "quorate_engine_congested_bool",
                "1 while applies wait for flushes or compactions.",
                engine.is_congested.into(),
            ),
        ];
        for (name, help, value) in figures {
            self.value(name, help, value as f64);
        }
    }

    fn indexes(&mut self, indexes: &Indexes) {
        let mut family = |name, help, value: fn(&IndexFigures) -> f64| {
            let label = |index: &str| {
                format!(
                    "{{index=\"{}\"}}",
                    index.replace('\\', r"\\").replace('"', "\\\"")
                )
            };
            self.family(
                name,
                help,
                indexes
                    .iter()
                    .map(|(index, figures)| (label(index), value(figures))),
            );
        };
        family(
            "quorate_index_documents",
            "Documents of a search index in the shards led here.",
            |index| index.documents as f64,
        );
        family(
            "quorate_index_failures",
            "Documents in the shards led here that a search index could not take.",
            |index| index.failures as f64,
        );
        family(
            "quorate_index_size_bytes",
            "The rows of a search index in the shards led here, before compression.",
            |index| index.bytes as f64,
        );
        family(
            "quorate_index_filled_ratio",
            "The share of the slots led here for which a search index is complete.",
            |index| index.filled_slots as f64 / index.slots.max(1) as f64,
        );
    }

    /// What this node knows of other nodes' replicas.
    fn cluster(&mut self, status: &NodeStatus) {
        self.if_known(
            "quorate_cluster_shards_under_replicated",
            "Shards with fewer replicas than configured on nodes that are connected here; in shards led here, only current ones count.",
            status.shards_under_replicated,
        );
        self.if_known(
            "quorate_archive_age_seconds",
            "Since the newest time that the archive can restore, or since it was begun; of several, the highest. Absent without one.",
            status.archive_age_s,
        );
        self.if_known(
            "quorate_backup_age_seconds",
            "Since the last backup was finished. Absent before the first.",
            status.backup_age_s,
        );
        self.value(
            "quorate_cluster_shards_without_leader",
            "Shards for which no leader is known on nodes that are connected here.",
            status.shards_without_leader as f64,
        );
        self.value(
            "quorate_cluster_ordered_shards",
            "Shards of the ordered key spaces that are known here.",
            status
                .routes
                .iter()
                .filter(|route| route.span.key_space().is_some())
                .count() as f64,
        );
        self.value(
            "quorate_cluster_version_number",
            "The version that the cluster has switched to, as far as is known here.",
            f64::from(status.cluster_version),
        );
        self.value(
            "quorate_cluster_upgrade_held_bool",
            "1 while this node supports a newer cluster version, which waits for ctl finish-upgrade.",
            f64::from(status.upgrade_held),
        );
        // Labels of stores have no characters that would need an escape.
        let zones = status.shards_depending_on_zone.iter();
        self.family(
            "quorate_cluster_shards_depending_on_zone",
            "Shards that the loss of this zone would stop; only at the controller's leader.",
            zones.map(|(zone, shards)| (format!("{{zone=\"{zone}\"}}"), *shards as f64)),
        );
        let peers = status.peers.iter();
        self.family(
            "quorate_peer_backlog_bytes",
            "Messages that wait for the connections to this store, because the link is slower than their senders.",
            peers.map(|peer| (format!("{{store=\"{}\"}}", peer.store), peer.backlog_bytes as f64)),
        );
        self.value(
            "quorate_peer_disagreements",
            "Settings of numbering and timing in which the nodes that are connected here differ.",
            status.disagreements.len() as f64,
        );
        self.value(
            "quorate_store_shards_behind",
            "Shards led here in which a connected voter is far behind, is silent or gets a snapshot.",
            status.shards_behind as f64,
        );
    }

    /// The verdict on the whole cluster. Most nodes have none, and write no samples.
    fn health(&mut self, shared: &Shared) {
        let (verdict, copies) = shared.verdict().clone().unzip();
        let copies = copies.unwrap_or_default();
        self.if_known(
            "quorate_health_level_number",
            "The verdict of ctl status: 0 well, 1 warning, 2 problem, 3 outage.",
            verdict.as_ref().map(|verdict| verdict.level as u64),
        );
        let mut kinds = BTreeMap::new();
        for finding in verdict.iter().flat_map(|verdict| &verdict.findings) {
            *kinds.entry(format!("{{kind=\"{}\"}}", finding.kind)).or_default() += 1.0;
        }
        self.family("quorate_health_findings", "The findings of that verdict.", kinds);
        let labels = |destination: &str, id: &str| {
            let destination = destination.replace('\\', "\\\\").replace('"', "\\\"");
            format!("{{destination=\"{destination}\",id=\"{id}\"}}")
        };
        self.family(
            "quorate_health_export_lag_seconds",
            "Since the moment that the target of this following export holds, or since its first copy was begun.",
            (copies.exports.iter()).map(|export| (labels(&export.destination, &export.id), export.lag_seconds as f64)),
        );
        let archives =
            (copies.archives.iter()).map(|archive| (labels(&archive.destination, &archive.id), archive));
        self.family(
            "quorate_health_archive_age_seconds",
            "Since the newest time that this archive can restore, or since it was begun.",
            archives
                .clone()
                .map(|(labels, archive)| (labels, archive.age_seconds as f64)),
        );
        self.family(
            "quorate_health_archive_holes",
            "Periods between its first and last time that it cannot restore.",
            archives.map(|(labels, archive)| (labels, archive.holes as f64)),
        );
        self.if_known(
            "quorate_health_oldest_hold_seconds",
            "How far back the oldest hold keeps the safe point. Absent without a hold.",
            copies.holds.iter().map(|hold| hold.age_seconds).max(),
        );
    }

    /// Only saturated shards have samples of their own.
    fn saturation(&mut self, rows: &[ShardRow]) {
        let saturated = Vec::from_iter(
            rows.iter()
                .filter_map(|row| Some((row.shard, row.saturation.as_ref()?))),
        );
        let waited_ms = saturated.iter().map(|(_, of)| of.waited_ms).max();
        self.value(
            "quorate_store_longest_wait_seconds",
            "How long the oldest request has waited for its turn at a saturated shard here; 0 without one.",
            waited_ms.unwrap_or(0) as f64 / 1e3,
        );
        type Column = (&'static str, &'static str, fn(&Saturation) -> f64);
        let columns: [Column; 3] = [
            (
                "duration_seconds",
                "For how long this shard has been saturated.",
                |of| of.for_ms as f64 / 1e3,
            ),
            (
                "waiting_requests",
                "The requests that wait for their turn at it.",
                |of| of.requests as f64,
            ),
            ("wait_seconds", "How long the oldest of them has waited.", |of| {
                of.waited_ms as f64 / 1e3
            }),
        ];
        for (name, help, value) in columns {
            let rows = (saturated.iter()).map(|(shard, of)| (format!("{{shard=\"{shard}\"}}"), value(of)));
            self.family(&format!("quorate_saturation_{name}"), help, rows);
        }
        let clients = saturated.iter().flat_map(|(shard, of)| {
            of.clients.iter().map(
                move |WaitingClient {
                          store,
                          client,
                          percent,
                      }| {
                    let labels = format!("{{shard=\"{shard}\",store=\"{store}\",client=\"{client}\"}}");
                    (labels, *percent as f64 / 100.0)
                },
            )
        });
        self.family(
            "quorate_saturation_client_ratio",
            "The part of the waiting work that is from this client, for the three with the most.",
            clients,
        );
    }

    fn shards(&mut self, rows: &[ShardRow]) {
        type Column = (&'static str, &'static str, fn(&ShardRow) -> f64);
        let columns: [Column; 9] = [
            ("leading_bool", "1 when the local replica leads.", |r| {
                f64::from(r.role == ShardRole::Leader)
            }),
            ("leader_store_id", "The store that leads; 0 when unknown.", |r| {
                r.leader.unwrap_or(0) as f64
            }),
            ("lease_held_bool", "1 when reads need no round.", |r| {
                f64::from(r.lease_held)
            }),
            (
                "rebuilding_bool",
                "1 while a damaged log keeps it from voting.",
                |r| f64::from(r.rebuild.is_some()),
            ),
            ("term_number", "The replica's term.", |r| r.term as f64),
            ("commit_index", "Newest committed index known.", |r| {
                r.commit as f64
            }),
            ("applied_index", "Newest applied index.", |r| r.applied as f64),
            ("last_index", "Newest index in the local log.", |r| {
                r.last_index as f64
            }),
            ("log_bytes", "Live bytes in the local log.", |r| {
                r.log_bytes as f64
            }),
        ];
        for (name, help, of) in columns {
            let rows = rows
                .iter()
                .map(|row| (format!("{{shard=\"{}\"}}", row.shard), of(row)));
            self.family(&format!("quorate_shard_{name}"), help, rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{ClusterHealth, Lists, Reports};
    use crate::status::PeerRow;
    use crate::status::tests::row;

    /// The row of a family in `docs/reference/metrics.md`, up to its help text.
    fn page_row(family: &str) -> String {
        let (help, rest) = family.split_once("\n# TYPE ").unwrap();
        let (name, help) = help.split_once(' ').unwrap();
        let (kind, values) = rest.split_once('\n').unwrap();
        let kind = kind.rsplit(' ').next().unwrap();
        let first = values.lines().next().unwrap_or_default();
        let labels = first.split_once('{').map_or("", |(_, labels)| labels).split(',');
        let labels = labels.filter_map(|label| Some(label.split_once('=')?.0));
        let labels: Vec<&str> = labels.filter(|label| *label != "le").collect();
        let label = format!("{{{}}}", labels.join(",")).replace("{}", "");
        format!("| `{name}{label}` | {kind} | {help}")
    }

    /// A row may have more text after the help. Regenerating the table keeps that text, unless the help has changed.
    #[test]
    fn the_page_has_what_is_declared() {
        let shared = Shared::new();
        shared.publish(NodeStatus {
            shards: vec![ShardRow {
                saturation: Some(Saturation {
                    clients: vec![WaitingClient::default()],
                    ..Saturation::default()
                }),
                ..row(1, None)
            }],
            shards_depending_on_zone: [("a".to_owned(), 0)].into(),
            peers: vec![PeerRow {
                store: 2,
                client: None,
                connected: true,
                version: None,
                disk: None,
                backlog_bytes: 0,
            }],
            ..NodeStatus::default()
        });
        let state = quorate_model_etcd::messages::inner::State {
            quota_bytes: 1,
            ..Default::default()
        };
        shared.figures.set(crate::shard_figures::Figures {
            indexes: [("a".to_owned(), IndexFigures::default())].into(),
            key_spaces: [(Default::default(), state)].into(),
        });
        let mut health = ClusterHealth::new(Lists::default(), |_| Reports::new());
        health.copies.archives.push(Default::default());
        health.copies.exports.push(Default::default());
        *shared.verdict() = Some((health.verdict(), health.copies));
        shared
            .grpc
            .calls()
            .durations
            .insert(("RawGet", quorate_tikv::Ending::Ok), Histogram::default());
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
        let page = std::fs::read_to_string(path).unwrap();
        let begin = page.find("| `quorate_").unwrap();
        let end = begin + page[begin..].find("\n\n").unwrap() + 1;
        let wanted_row = |family| {
            let row = page_row(family);
            let longer = page[begin..end].lines().find(|line| line.starts_with(&row));
            longer.map_or(format!("{row} |\n"), |line| format!("{line}\n"))
        };
        let mut with_clients = Exposition::default();
        with_clients.etcd_loads(&[Default::default()].into());
        let mut without = Exposition::default();
        without.etcd_loads(&BTreeMap::new());
        let text = prometheus(&shared).replace(&without.text, &with_clients.text);
        let table: String = text.split("# HELP ").skip(1).map(wanted_row).collect();
        let wanted = [&page[..begin], &table, &page[end..]].concat();
        if std::env::var_os("QUORATE_GOLDEN").is_some_and(|value| value == "write") {
            std::fs::write(path, wanted).unwrap();
            return;
        }
        assert!(
            page == wanted,
            "docs/reference/metrics.md differs from the declarations; this renews its table:\n\
             QUORATE_GOLDEN=write cargo test -p quorate-server --lib the_page_has_what_is_declared"
        );
    }

    #[test]
    fn exposition_has_one_type_line_for_each_family_and_only_our_names() {
        let shared = Shared::new();
        let mut sync_times = Histogram::default();
        sync_times.record(1000, 3);
        shared.publish(NodeStatus {
            sync_times,
            shards: vec![row(1, Some(2)), row(2, None)],
            shards_under_replicated: Some(2),
            engine_stalled_s: Some(40),
            ..NodeStatus::default()
        });
        let text = prometheus(&shared);
        let mut families = std::collections::BTreeSet::new();
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# TYPE ") {
                let name = rest.split(' ').next().unwrap();
                assert!(families.insert(name.to_owned()), "{name} twice");
            } else if !line.starts_with('#') {
                assert!(
                    line.starts_with("quorate_") || line.starts_with("process_"),
                    "{line}"
                );
                line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
            }
        }
        for line in [
            "quorate_shard_leader_store_id{shard=\"1\"} 2",
            "quorate_cluster_shards_under_replicated 2",
            "quorate_log_sync_duration_seconds_bucket{le=\"0.0005\"} 0",
            "quorate_log_sync_duration_seconds_bucket{le=\"0.001\"} 3",
            "quorate_log_sync_duration_seconds_bucket{le=\"+Inf\"} 3",
            "quorate_log_sync_duration_seconds_sum 0.003",
            "quorate_log_sync_duration_seconds_count 3",
            "quorate_peer_connected 0",
            "quorate_peer_connected 0",
            "quorate_engine_stalled_seconds 40",
        ] {
            assert!(text.contains(&format!("\n{line}\n")), "{line} in {text}");
        }
        assert!(
            text.contains("quorate_shard_leader_store_id{shard=\"2\"} 0\n"),
            "{text}"
        );
    }
}
