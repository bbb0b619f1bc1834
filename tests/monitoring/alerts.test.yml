# Unit tests of docs/deploy/alerts.yml for `promtool test rules`. Each alert is checked while quiet and while firing.
# Series have one sample a minute: `0x9 1x20` is ten zeros and then 21 ones, and `0+5x20` rises by five.
rule_files: [../../docs/deploy/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'henge_requests_total{job="henge", instance="a", outcome="done"}', values: 0+100x40 }
      - { series: 'henge_requests_total{job="henge", instance="a", outcome="bad_request"}', values: 0+100x40 }
      - { series: 'henge_requests_total{job="henge", instance="a", outcome="unavailable"}', values: 0x20 10+10x20 }
    promql_expr_test:
      - expr: &HengeRequestsFailing >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeRequestsFailing", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - { expr: *HengeRequestsFailing, eval_time: 35m, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }

  # At first only `a` is cut off. Then `b` stops, so no peer that is left has a majority.
  - interval: 1m
    input_series:
      - { series: 'henge_partitions_without_majority{job="henge", instance="a"}', values: 256x40 }
      - { series: 'henge_partitions_without_majority{job="henge", instance="b"}', values: 0x19 stale }
    promql_expr_test:
      - expr: &HengeMajorityLost >-
          sum without (alertname, alertstate, severity)
          (ALERTS{alertname="HengeMajorityLost", alertstate="firing", severity="critical"})
        eval_time: 19m
        exp_samples: []
      - { expr: *HengeMajorityLost, eval_time: 22m, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'up{job="henge", instance="a"}', values: 0x40 }
      - { series: 'up{job="henge", instance="b"}', values: 1x19 0x20 }
    promql_expr_test:
      - expr: &HengeClusterDown >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeClusterDown", alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - { expr: *HengeClusterDown, eval_time: 25m, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'up{job="henge", instance="a"}', values: 1 0 0 0 1x5 0x20 }
    promql_expr_test:
      - expr: &HengePeerDown >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengePeerDown", alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - { expr: *HengePeerDown, eval_time: 20m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_link_up{job="henge", instance="a", member="db-2"}', values: 1x9 0x120 }
    promql_expr_test:
      - expr: &HengeLinkDown >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeLinkDown", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - { expr: *HengeLinkDown, eval_time: 20m, exp_samples: [{ labels: '{job="henge", member="db-2"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_members{job="henge", instance="a", state="dead"}', values: 0x9 1x120 }
      - { series: 'henge_link_up{job="henge", instance="a", member="db-2"}', values: 0x29 1x20 }
    promql_expr_test:
      - expr: &HengeMemberUnresponsive >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeMemberUnresponsive", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - { expr: *HengeMemberUnresponsive, eval_time: 40m, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_stepped_back{job="henge", instance="a", cause="disk"}', values: 0x9 1x120 }
    promql_expr_test:
      - expr: &HengePeerSlow >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengePeerSlow", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - { expr: *HengePeerSlow, eval_time: 20m, exp_samples: [{ labels: '{job="henge", instance="a", cause="disk"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_uptime_seconds{job="henge", instance="a"}', values: 600 1 60 1 60 120 1 60 }
    promql_expr_test:
      - expr: &HengePeerRestarting >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengePeerRestarting", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - { expr: *HengePeerRestarting, eval_time: 7m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_requests_total{job="henge", instance="a", outcome="done"}', values: 0+100x60 }
      - { series: 'henge_slow_requests_total{job="henge", instance="a"}', values: 0x20 5+5x40 }
    promql_expr_test:
      - expr: &HengeRequestsSlow >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeRequestsSlow", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - { expr: *HengeRequestsSlow, eval_time: 45m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_alarms{job="henge", instance="a"}', values: 0x9 1x120 }
      - { series: 'henge_disk_full{job="henge", instance="a"}', values: 0x9 1x9 0x9 }
    promql_expr_test:
      - expr: &HengeAlarm >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeAlarm", alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - { expr: *HengeAlarm, eval_time: 25m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_scrub_damage_total{job="henge", instance="a"}', values: 0x9 1x120 }
    promql_expr_test:
      - expr: &HengeCorruptionFound >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeCorruptionFound", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - { expr: *HengeCorruptionFound, eval_time: 60m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_partitions_incomplete{job="henge", instance="a"}', values: 9x130 }
    promql_expr_test:
      - expr: &HengeRebuildSlow >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeRebuildSlow", alertstate="firing"})
        eval_time: 110m
        exp_samples: []
      - { expr: *HengeRebuildSlow, eval_time: 125m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_hint_oldest_seconds{job="henge", instance="a", owner="db-2"}', values: 0+60x80 }
    promql_expr_test:
      - expr: &HengeHintsOld >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeHintsOld", alertstate="firing"})
        eval_time: 60m
        exp_samples: []
      - { expr: *HengeHintsOld, eval_time: 70m, exp_samples: [{ labels: '{job="henge", owner="db-2"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_hints_full{job="henge", instance="a"}', values: 0x9 1x120 }
    promql_expr_test:
      - expr: &HengeHintsFull >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeHintsFull", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - { expr: *HengeHintsFull, eval_time: 20m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_clock_trouble{job="henge", instance="a"}', values: 0x9 1x120 }
    promql_expr_test:
      - expr: &HengeClockSkew >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeClockSkew", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - { expr: *HengeClockSkew, eval_time: 20m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_ring_awaited{job="henge", instance="a", member="db-2"}', values: 1x90 }
      - { series: 'henge_ring_epoch{job="henge", instance="a"}', values: 4x90 }
      - { series: 'henge_ring_pulls_done{job="henge", instance="a", member="db-2"}', values: 0+1x40 40x50 }
    promql_expr_test:
      - expr: &HengeRingChangeStalled >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeRingChangeStalled", alertstate="firing"})
        eval_time: 45m
        exp_samples: []
      - { expr: *HengeRingChangeStalled, eval_time: 80m, exp_samples: [{ labels: '{job="henge", member="db-2"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_disk_full{job="henge", instance="a"}', values: 0x9 1x120 }
    promql_expr_test:
      - expr: &HengeDiskFull >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeDiskFull", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - { expr: *HengeDiskFull, eval_time: 12m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_disk_free_bytes{job="henge", instance="a"}', values: 900x200 }
      - { series: 'henge_disk_free_bytes{job="henge", instance="b"}', values: 900-1x200 }
      - { series: 'henge_disk_free_bytes{job="henge", instance="c"}', values: 200x200 }
      - { series: 'henge_log_bytes{job="henge", instance="a"}', values: 1000x200 }
      - { series: 'henge_log_bytes{job="henge", instance="b"}', values: 1000x200 }
      - { series: 'henge_log_bytes{job="henge", instance="c"}', values: 1000x200 }
    promql_expr_test:
      - expr: &HengeDiskFilling >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeDiskFilling", alertstate="firing"})
        eval_time: 50m
        exp_samples: []
      - expr: *HengeDiskFilling
        eval_time: 70m
        exp_samples: [{ labels: '{job="henge", instance="b"}', value: 1 }, { labels: '{job="henge", instance="c"}', value: 1 }]

  - interval: 4m
    input_series:
      - { series: 'henge_last_backup_timestamp_seconds{job="henge", instance="a"}', values: 3600x600 }
      - { series: 'henge_last_backup_timestamp_seconds{job="henge", instance="b"}', values: 0x600 }
      - { series: 'henge_last_backup_timestamp_seconds{job="henge-new", instance="c"}', values: 0x600 }
    promql_expr_test:
      - expr: &HengeBackupOld >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeBackupOld", alertstate="firing"})
        eval_time: 36h30m
        exp_samples: []
      - { expr: *HengeBackupOld, eval_time: 38h, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_follower_lag_seconds{job="henge", instance="a", follower="backup /b"}', values: 1x20 61+60x20 }
      - { series: 'henge_follower_lag_seconds{job="henge", instance="b", follower="backup /b"}', values: 1+60x41 }
    promql_expr_test:
      - expr: &HengeFollowerBehind >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeFollowerBehind", alertstate="firing"})
        eval_time: 22m
        exp_samples: []
      - { expr: *HengeFollowerBehind, eval_time: 30m, exp_samples: [{ labels: '{job="henge", follower="backup /b"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_log_write_seconds_bucket{job="henge", instance="a", le="0.5"}', values: 0+100x20 2000x40 }
      - { series: 'henge_log_write_seconds_bucket{job="henge", instance="a", le="1.0"}', values: 0+100x60 }
      - { series: 'henge_log_write_seconds_bucket{job="henge", instance="a", le="+Inf"}', values: 0+100x60 }
    promql_expr_test:
      - expr: &HengeDiskSlow >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeDiskSlow", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - { expr: *HengeDiskSlow, eval_time: 45m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_log_bytes{job="henge", instance="a"}', values: 9e9x140 }
      - { series: 'henge_garbage_bytes{job="henge", instance="a"}', values: 3e9x69 7e9x70 }
    promql_expr_test:
      - expr: &HengeCompactionBehind >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeCompactionBehind", alertstate="firing"})
        eval_time: 69m
        exp_samples: []
      - { expr: *HengeCompactionBehind, eval_time: 135m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_memory_max_bytes{job="henge", instance="a"}', values: 100x60 }
      - { series: 'henge_memory_committed_bytes{job="henge", instance="a"}', values: 65x19 76x40 }
    promql_expr_test:
      - expr: &HengeMemoryHigh >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeMemoryHigh", alertstate="firing"})
        eval_time: 19m
        exp_samples: []
      - { expr: *HengeMemoryHigh, eval_time: 40m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  # Peer a has set much memory aside, and peer b holds a serial cache.
  - interval: 1m
    input_series:
      - { series: 'henge_memory_max_bytes{job="henge", instance="a"}', values: 100x60 }
      - { series: 'henge_memory_held_bytes{job="henge", instance="a"}', values: 30x60 }
      - { series: 'henge_memory_committed_bytes{job="henge", instance="a"}', values: 76x60 }
      - { series: 'henge_memory_max_bytes{job="henge", instance="b"}', values: 100x60 }
      - { series: 'henge_memory_held_bytes{job="henge", instance="b"}', values: 76x60 }
      - { series: 'henge_memory_committed_bytes{job="henge", instance="b"}', values: 30x60 }
    promql_expr_test:
      - { expr: *HengeMemoryHigh, eval_time: 40m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  # The accounts are far from full.
  - interval: 1m
    input_series:
      - { series: 'henge_memory_max_bytes{job="henge", instance="a"}', values: 100x30 }
      - { series: 'henge_memory_committed_bytes{job="henge", instance="a"}', values: 50x30 }
      - { series: 'henge_memory_measured_bytes{job="henge", instance="a"}', values: 85x9 90x20 }
    promql_expr_test:
      - expr: &HengeResidentMemoryHigh >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeResidentMemoryHigh", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - { expr: *HengeResidentMemoryHigh, eval_time: 20m, exp_samples: [{ labels: '{job="henge", instance="a"}', value: 1 }] }

  - interval: 1m
    input_series:
      - { series: 'henge_tls_certificate_expiry_timestamp_seconds{job="henge", instance="a", certificate="peer"}', values: 1213200x140 }
    promql_expr_test:
      - expr: &HengeCertificateExpiring >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeCertificateExpiring", alertstate="firing"})
        eval_time: 100m
        exp_samples: []
      - expr: *HengeCertificateExpiring
        eval_time: 130m
        exp_samples: [{ labels: '{job="henge", instance="a", certificate="peer"}', value: 1 }]

  - interval: 1m
    input_series:
      - { series: 'henge_collections_near_limit{job="henge", instance="a"}', values: 0x9 2x9 0x9 }
      - { series: 'henge_collections_near_limit{job="henge", instance="b"}', values: 0x29 }
    promql_expr_test:
      - expr: &HengeCollectionNearLimit >-
          sum without (alertname, alertstate, severity) (ALERTS{alertname="HengeCollectionNearLimit", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - { expr: *HengeCollectionNearLimit, eval_time: 15m, exp_samples: [{ labels: '{job="henge"}', value: 1 }] }
      - { expr: *HengeCollectionNearLimit, eval_time: 25m, exp_samples: [] }
