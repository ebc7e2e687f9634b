# How the alerts on etcd's key spaces treat growth over hours, which scripts/alerts-check does not wait for.
# Run it with `promtool test rules alerts.test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one that fills in four minutes is announced with more than a minute left
    interval: 15s
    input_series:
      - {series: 'up{job="quorate"}', values: 1x99}
      - {series: 'quorate_etcd_quota_bytes{job="quorate",key_space="a"}', values: 1600x99}
      - {series: 'quorate_etcd_size_bytes{job="quorate",key_space="a"}', values: 0x39 0+100x16 1600x20}
    promql_expr_test:
      - {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="QuorateKeySpaceFillingUp"}', value: 1}]}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="QuorateKeySpaceNearlyFull"}', value: 1}
          - {labels: '{alertname="QuorateKeySpaceFull"}', value: 1}

  - name: one that grows slowly is announced at 80 %, once, also when its leader changes
    interval: 1m
    input_series:
      - {series: 'up{job="quorate"}', values: 1x60}
      - {series: 'quorate_etcd_quota_bytes{job="quorate",instance="1",key_space="a"}', values: 1000x30 stale}
      - {series: 'quorate_etcd_size_bytes{job="quorate",instance="1",key_space="a"}', values: 780+1x30 stale}
      - {series: 'quorate_etcd_quota_bytes{job="quorate",instance="2",key_space="a"}', values: _x30 1000x30}
      - {series: 'quorate_etcd_size_bytes{job="quorate",instance="2",key_space="a"}', values: _x30 810+1x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 19m, exp_samples: []}
      - {expr: *firing, eval_time: 20m, exp_samples: &nearly [{labels: '{alertname="QuorateKeySpaceNearlyFull"}', value: 1}]}
      - {expr: *firing, eval_time: 31m, exp_samples: *nearly}

  - name: neither one that is compacted every five minutes nor one without a quota is announced
    interval: 30s
    input_series:
      - {series: 'up{job="quorate"}', values: 1x60}
      - {series: 'quorate_etcd_quota_bytes{job="quorate",key_space="a"}', values: 1000x60}
      - {series: 'quorate_etcd_size_bytes{job="quorate",key_space="a"}', values: 350+35x9 350+35x9 350+36x9 350+34x9 350+35x9 350+35x9}
      - {series: 'quorate_etcd_size_bytes{job="quorate",key_space="b"}', values: 0+1000000x60}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[20m])', eval_time: 29m, exp_samples: []}

  - name: a tenant's failures and slow writes are not hidden by busy neighbours
    interval: 1m
    input_series:
      - {series: 'up{job="quorate"}', values: 1x20}
      - {series: 'quorate_etcd_calls_total{job="quorate",key_space="a",access="write"}', values: 0+100x20}
      - {series: 'quorate_etcd_errors_total{job="quorate",key_space="a"}', values: 0+10x20}
      - {series: 'quorate_etcd_calls_total{job="quorate",key_space="b",access="read"}', values: 0+100000x20}
      - {series: 'quorate_etcd_errors_total{job="quorate",key_space="b"}', values: 0+10x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="string",access="write",le="0.1"}', values: 0+100000x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="string",access="write",le="1"}', values: 0+100000x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="string",access="write",le="+Inf"}', values: 0+100000x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="etcd",access="write",le="0.1"}', values: 0x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="etcd",access="write",le="1"}', values: 0+100x20}
      - {series: 'quorate_client_command_duration_seconds_bucket{job="quorate",family="etcd",access="write",le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: 'count by (alertname, key_space) (ALERTS{alertstate="firing"})'
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QuorateKeySpaceCallsFailing",key_space="a"}', value: 1}
          - {labels: '{alertname="QuorateWritesSlow"}', value: 1}
