apiVersion: v2
name: quorate
description: A replicated, sharded key-value store that speaks the protocols of Redis, etcd and TiKV
type: application
# The chart is released with Quorate, and has its version.
version: 0.1.6
appVersion: 0.1.6
# The StatefulSet counts its pods from 1.
kubeVersion: ">=1.27.0-0"
keywords: [database, key-value, raft, redis, etcd]
