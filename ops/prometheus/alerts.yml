# Alerts for Quorate. critical: clients are refused or misled now. warning: look at it today.
# Each cluster is a job whose name begins with "quorate". scripts/alerts-check causes every one of these.
groups:
  - name: quorate-cluster
    rules:
      - alert: QuorateShardsWithoutLeader
        expr: max by (job) (quorate_cluster_shards_without_leader) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} shards of {{ $labels.job }} have no leader, for at least one node."
          description: >-
            Their keys are not served. The page at / of a node shows which nodes are missing: start them, or repair the
            network. Only if they are permanently lost, see "When a majority is permanently lost" in docs/repair.md.

      # Nodes with users refuse scrapes while they are partitioned, and then the alert above has no figures.
      - alert: QuorateMajorityDown
        expr: avg by (job) (up{job=~"quorate.*"}) <= 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the nodes of {{ $labels.job }} can be scraped."
          description: >-
            Run `quorate ctl status`. If all is well there, Prometheus's list of targets says why it fails. Otherwise
            start the missing nodes with their data directories.

      # With service discovery a pod that is not scheduled is no target, so `up` is absent instead of 0. The first part
      # notices that for one of several clusters.
      - alert: QuorateNoTargets
        expr: >-
          (count by (job) (max_over_time(up{job=~"quorate.*"}[1d])) unless count by (job) (up{job=~"quorate.*"}))
          or on () absent(up{job=~"quorate.*"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus finds no node of {{ or $labels.job "any cluster" }}.'
          description: >-
            Look for pods that are pending or were deleted, and at Prometheus's service discovery. If one of several
            clusters was removed on purpose, this ends after a day.

      # An etcd call that has waited in vain for a leader counts only among its key space's errors. A full key space is
      # one tenant's trouble, and has its own alert.
      - alert: QuorateCommandsFailing
        expr: >-
          sum by (job) (rate(quorate_client_outcomes_not_applied_total[5m]) + rate(quorate_client_outcomes_unknown_total[5m]))
          / sum by (job) (rate(quorate_client_commands_total[5m])) > 0.01
          or sum by (job) (rate(quorate_etcd_errors_total[5m]) unless on (job, key_space) quorate_etcd_size_bytes >= quorate_etcd_quota_bytes)
          / sum by (job) (rate(quorate_client_commands_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the commands of {{ $labels.job }} are not applied, or have an unknown outcome."
          description: >-
            The errors that clients get name the cause. The usual ones are shards without a leader, and full or slow
            disks; `quorate ctl status` finds them.

      - alert: QuorateSlotsHeld
        expr: max by (job) (quorate_store_longest_hold_seconds) > 10
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A transaction over shards of {{ $labels.job }} has held slots for {{ $value | humanizeDuration }}."
          description: >-
            Their keys are not served until the coordinator says how it has ended. `quorate ctl shards` lists the
            coordinator's shard; bring most of its nodes back.

      - alert: QuorateNodesDisagree
        expr: max by (job) (quorate_peer_disagreements) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The nodes of {{ $labels.job }} differ in {{ $value }} of the settings that must agree."
          description: >-
            `quorate ctl status` names settings and nodes; restart those with the values of the others. If it is
            redis_mode, clients of different nodes see different keys. Otherwise reads are slower.

      - alert: QuorateShardsUnderReplicated
        expr: max by (job) (quorate_cluster_shards_under_replicated) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards of {{ $labels.job }} have too few replicas."
          description: >-
            One more failure may stop them, so restart no other node. `quorate ctl status` says why. A replica that is behind or
            damaged counts as missing. Start the node that is down, or add one with --join; see "A lost store" in docs/repair.md.

      # Only the controller's leader has the figure. The range bridges an election.
      - alert: QuorateShardsDependOnZone
        expr: max by (job, zone) (max_over_time(quorate_cluster_shards_depending_on_zone[2m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The loss of zone {{ $labels.zone }} would stop {{ $value }} shards of {{ $labels.job }}."
          description: >-
            Half of their replicas or more are there. `quorate ctl status` says whether they can be moved apart, or
            nodes in other zones are needed; see "Zones" in docs/placement.md.

      - alert: QuorateReplicasBehind
        expr: sum by (job) (quorate_store_shards_behind) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "In {{ $value }} shards of {{ $labels.job }} a follower does not keep up."
          description: >-
            If another replica fails, writes wait for it. Look for the node with slow log syncs or a busy CPU. If
            it was down for long, it gets snapshots: wait, or set a high snapshot_bytes_per_second.

      - alert: QuorateShardSaturated
        expr: quorate_saturation_wait_seconds
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Shard {{ $labels.shard }} on {{ $labels.instance }} is saturated, and requests wait for {{ $value | humanizeDuration }}."
          description: >-
            The shard gets more work than it finishes. `quorate ctl status` names the clients that send the most. Slow them
            down, make their commands cheaper, or spread their keys over more shards and nodes.

      # etcd's writes also count alone, because many quick ones of Redis's clients would hide them.
      - alert: QuorateWritesSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, le) (rate(quorate_client_command_duration_seconds_bucket{access="write"}[5m])))
          > 0.25
          or histogram_quantile(0.99,
          sum by (job, le) (rate(quorate_client_command_duration_seconds_bucket{access="write",family="etcd"}[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 write latency of {{ $labels.job }} is {{ $value | humanizeDuration }}."
          description: >-
            If log syncs are slow too, it is the disks. If a node uses a whole core, split its busiest shard or add nodes.
            If only one family of commands is slow, look for large values.

      # A node that is cut off does not hear of the archive's progress, so the lowest age counts.
      - alert: QuorateArchiveBehind
        expr: min by (job) (quorate_archive_age_seconds) > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The archive of {{ $labels.job }} is {{ $value | humanizeDuration }} behind."
          description: >-
            Later writes cannot be restored. The log of `quorate archive` says whether it waits for the destination or
            for the cluster; start it if it does not run. If the archive was given up, run
            `quorate archive --forget DESTINATION`. `quorate ctl status` says which of several is behind. A following export counts too.

      # Only the controller's leader has the verdict. The range bridges an election.
      - alert: QuorateArchiveIncomplete
        expr: max by (job) (max_over_time(quorate_health_findings{kind="archive-incomplete"}[2m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "An archive of {{ $labels.job }} has a hole, or has lost a piece."
          description: >-
            Some past times cannot be restored, which `quorate ctl status` names. Look for what deletes its objects, or
            raise log_retention_bytes if the archiver was away. This ends when those times leave the retention.

      - alert: QuorateSafePointHeld
        expr: max by (job) (max_over_time(quorate_health_findings{kind="safe-point"}[2m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A hold on the safe point of {{ $labels.job }} is over a day old, or never expires."
          description: >-
            Old versions in the key space txn are not removed. `quorate ctl status` names the service. If that is gone,
            release its hold with `TXN HOLD service 0 0`.

  # Only a key space's leader has its size and quota. The alerts leave out the instance, so that they outlast an election.
  - name: quorate-etcd
    rules:
      - alert: QuorateKeySpaceFull
        expr: >-
          max by (job, key_space) (quorate_etcd_size_bytes) >= max by (job, key_space) (quorate_etcd_quota_bytes)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The key space {{ $labels.key_space }} of {{ $labels.job }} is full at {{ $value | humanize1024 }}B, and refuses puts."
          description: >-
            `quorate ctl etcd usage {{ $labels.key_space }}` shows what takes the space. If it is history, run
            `quorate ctl etcd compact {{ $labels.key_space }}`, and set a retention. Otherwise raise the quota with `quorate ctl etcd quota`.

      # A full key space has its own alert.
      - alert: QuorateKeySpaceCallsFailing
        expr: >-
          sum by (job, key_space) (rate(quorate_etcd_errors_total[5m])) / sum by (job, key_space) (rate(quorate_etcd_calls_total[5m])) > 0.05
          unless max by (job, key_space) (quorate_etcd_size_bytes) >= max by (job, key_space) (quorate_etcd_quota_bytes)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls to the key space {{ $labels.key_space }} of {{ $labels.job }} fail."
          description: >-
            The clients' own mistakes do not count. `quorate ctl status` finds shards without a leader, and full or slow
            disks. Otherwise the tenant is at a limit, which its errors name; see "What tenants share" in docs/etcd-key-spaces.md.

      # The range keeps it firing from one compaction to the next.
      - alert: QuorateKeySpaceNearlyFull
        expr: >-
          max by (job, key_space) (max_over_time(quorate_etcd_size_bytes[5m])) / max by (job, key_space) (quorate_etcd_quota_bytes) >= 0.8
        labels:
          severity: warning
        annotations:
          summary: "The key space {{ $labels.key_space }} of {{ $labels.job }} has reached {{ $value | humanizePercentage }} of its quota."
          description: >-
            At its quota it refuses puts. `quorate ctl etcd usage {{ $labels.key_space }}` shows what takes the space. If it is
            history, set a retention with `quorate ctl etcd retention`. Otherwise delete keys and compact, or raise the quota.

      # For one that grows too fast for the alert above. Every key space grows between two compactions, so it must also be
      # larger than it has lately been. A new one may fill a quarter of its quota at any speed.
      - alert: QuorateKeySpaceFillingUp
        expr: >-
          (max by (job, key_space) (quorate_etcd_quota_bytes) - max by (job, key_space) (quorate_etcd_size_bytes) > 0)
          / (max by (job, key_space) (deriv(quorate_etcd_size_bytes[2m])) > 0) < 0.5 * 3600
          and max by (job, key_space) (quorate_etcd_size_bytes) > 0.25 * max by (job, key_space) (quorate_etcd_quota_bytes)
          unless max by (job, key_space) (quorate_etcd_size_bytes)
          < 1.05 * max by (job, key_space) (max_over_time(quorate_etcd_size_bytes[30m] offset 4m))
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "At this rate the key space {{ $labels.key_space }} of {{ $labels.job }} is full in {{ $value | humanizeDuration }}."
          description: >-
            `quorate ctl etcd usage {{ $labels.key_space }}` shows which prefixes grow. If keys are rewritten and nothing compacts,
            set a retention with `quorate ctl etcd retention`. `quorate ctl etcd quota` gains time.

  - name: quorate-node
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: >-
            The end of its log says why it stopped. Start it again, unless a write to its disk has failed. If the machine
            is gone, see "A lost store" in docs/repair.md.

      - alert: QuorateNodeRestarting
        expr: changes(process_start_time_seconds{job=~"quorate.*"}[30m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in half an hour."
          description: >-
            Its log says why it stops. If it says nothing, check whether the kernel kills it for lack of memory, and lower
            cache_bytes or clients_bytes_max.

      - alert: QuorateNodeNotReady
        expr: quorate_node_ready_bool == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs, but is not ready."
          description: >-
            Its /readyz gives the reason: it is partitioned from leaders, it is catching up, a replica is being rebuilt
            ("Quarantine" in docs/repair.md), or its state engine is stalled (look at the disk, then restart it).

      - alert: QuorateDiskFull
        expr: quorate_disk_full_bool == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: >-
            The node transfers its leaderships. Shards with most replicas on full disks take only deletes. Add space or
            delete keys; it recovers without a restart. Never remove files from its data directory.

      - alert: QuorateDiskHung
        expr: quorate_disk_hung_seconds > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has completed nothing for {{ $value | humanizeDuration }}."
          description: >-
            The store counts as down, so restart no other node. Its replicas are replaced after replace_after_s, if another
            store can take them. See "When a disk fails" in docs/repair.md.

      - alert: QuorateDiskSlow
        expr: quorate_disk_sync_seconds and quorate_disk_slow_bool == 1 and quorate_disk_hung_seconds == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            The disk of {{ $labels.instance }} is slow beside those of the other nodes. Its syncs take
            {{ $value | humanizeDuration }}.
          description: >-
            The node leads nothing until its disk has been healthy for a while. `quorate ctl status` has the others' figure.
            Look at what else uses the disk, and at its limits and its health. To replace it, use `quorate ctl drain`.

      - alert: QuorateDiskFillingUp
        expr: >-
          predict_linear(quorate_disk_available_bytes[1h], 4 * 3600) < quorate_disk_low_space_bytes
          and quorate_disk_available_bytes >= 0 and quorate_disk_full_bool == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "At this rate the disk of {{ $labels.instance }} is full within four hours."
          description: Add space, delete keys, or add nodes so that shards move away.

      - alert: QuorateNoRoomForReplicas
        expr: quorate_controller_repairs_blocked > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A disk is filling or a shard lacks a replica, and no other store can take the data."
          description: >-
            `quorate ctl moves` names the shards and stores. Add a node to their group, add space, or delete keys.

      - alert: QuorateLogSyncsSlow
        expr: histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 log sync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: >-
            Writes wait for these syncs. Look at what else uses the disk, and at its limits and its health. To take the
            node out of service, use `quorate ctl drain`.

      - alert: QuorateSweepBacklog
        expr: quorate_store_sweep_backlog_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A shard led by {{ $labels.instance }} has had expired or deleted data to remove for {{ $value | humanizeDuration }}."
          description: >-
            That data takes space, and writes to the shard are slower. `quorate ctl status` names the shard. After a large
            flush or a mass expiry, wait. Otherwise look for a slow disk or a busy CPU among the shard's nodes.

      - alert: QuorateDeadData
        expr: quorate_engine_dead_bytes > 128 * 1024 * 1024 and quorate_engine_dead_bytes > 0.6 * quorate_engine_tables_bytes
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Deleted data takes {{ $value | humanize1024 }}B on {{ $labels.instance }}."
          description: >-
            The node compacts by itself once half of its tables is dead, but that needs free space, and may miss sparse
            deletes in a large store. Check the disk, then run `quorate ctl compact` with the node's address.

      - alert: QuorateClientsRefused
        expr: rate(quorate_client_connections_refused_total[5m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses connections, because it has too many."
          description: >-
            Look for an application that does not close its connections. Otherwise raise connections_max, and the limit
            of open files if the node's log names it.

      - alert: QuorateCertificateExpiring
        expr: (quorate_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          description: >-
            After that, new connections fail. Make another with `quorate cert node` and replace the files; the node reads
            them without a restart.

      - alert: QuorateUpgradeHeld
        # Not by instance, so that restarting a node does not reset the time.
        expr: max by (job) (quorate_cluster_upgrade_held_bool) == 1
        for: 3d
        labels:
          severity: warning
        annotations:
          summary: "An upgrade of {{ $labels.job }} has been held for three days."
          description: >-
            The new release's features are not in use. Run `quorate ctl finish-upgrade`, or take the nodes back to the
            previous release.

      - alert: QuorateLoginsFailing
        expr: rate(quorate_client_logins_failed_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} refuses {{ $value | printf "%.1f" }} logins a second.'
          description: >-
            An application has an old password, or somebody is guessing. ACL LOG on this node names user and address.
