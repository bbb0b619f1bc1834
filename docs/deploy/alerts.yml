# Prometheus alert rules. They expect one job per cluster, with a name that begins with "henge"; see prometheus.yml.
groups:
  - name: henge-availability
    rules:
      - alert: HengeRequestsFailing
        expr: |
          sum by (job) (rate(henge_requests_total{outcome=~"unavailable|unknown|overloaded|not_formed|storage|out_of_memory"}[5m]))
            / sum by (job) (rate(henge_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Over 1% of the requests to {{ $labels.job }} fail"
          description: >-
            Run `henge status`, and start the peers that are down. If all are up, look up the failing outcome under Troubleshooting
            in docs/operate/recover.md.

      # Sentinel clients that find no ready peer send no requests, so none fails. One peer that is cut off does not count.
      - alert: HengeMajorityLost
        expr: min by (job) (henge_partitions_without_majority) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no majority of their owners"
          description: >-
            Run `henge status`, and start the peers that are down or restore their links. If they are lost for good, see
            "Two disks are lost" and "Most hosts are gone for good" in docs/operate/recover.md.

      - alert: HengeClusterDown
        expr: max by (job) (up{job=~"henge.*"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No peer of {{ $labels.job }} can be scraped"
          description: >-
            Run `henge status`. If the cluster serves, check the addresses and the token that Prometheus uses.

      - alert: HengePeerDown
        expr: up{job=~"henge.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: >-
            Read the peer's log and start it again. If it has left the cluster, remove it from the Prometheus targets.

      - alert: HengeLinkDown
        expr: count by (job, member) (henge_link_up == 0)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} peers of {{ $labels.job }} have no link to {{ $labels.member }}"
          description: >-
            If the member runs, check the network and its --advertise address; the peers log why they cannot link. If it is lost for
            good, see "A host is gone for good" in docs/operate/recover.md.

      - alert: HengeMemberUnresponsive
        expr: max by (job) (henge_members{state="dead"}) > 0 unless on (job) henge_link_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A member of {{ $labels.job }} is connected but answers no probes"
          description: >-
            `henge status` names it. Look for a stopped process, a stalled disk or swapping on its host, and restart it.

      - alert: HengePeerSlow
        expr: henge_stepped_back == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is much slower than the other owners ({{ $labels.cause }}), and has stepped back"
          description: >-
            The others have taken over its roles, but will wait for it if one of them fails. See "A slow peer" in
            docs/operate/slow.md.

      - alert: HengePeerRestarting
        expr: resets(henge_uptime_seconds[30m]) >= 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: >-
            Read the end of its log before each start. If the kernel kills it, set --memory below the host's or container's limit.

      - alert: HengeRequestsSlow
        expr: |
          rate(henge_slow_requests_total[5m]) / on (job, instance)
            sum by (job, instance) (rate(henge_requests_total[5m])) > 0.01
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Over 1% of the requests to {{ $labels.instance }} exceed --slow-ms"
          description: >-
            Run `henge top`, and follow docs/operate/slow.md. Check whether an upload or a ring change is running.

  - name: henge-data
    rules:
      - alert: HengeAlarm
        expr: henge_alarms - henge_disk_full > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} may have lost data, is out of memory, or has met another cluster"
          description: >-
            Run `henge status` for the alarm's text, and see docs/operate/recover.md. Do not replace another peer meanwhile.
            An alarm about lost data stays until the peer restarts.

      - alert: HengeCollectionNearLimit
        expr: max by (job) (henge_collections_near_limit) > 0
        labels: { severity: warning }
        annotations:
          summary: A set, hash, sorted set or document is above three quarters of its limit
          description: >-
            Search the peers' logs for "of its limit" to find the start of its key, or run `henge top`. Writes that add to it will
            fail at the limit, so remove members or split it across several keys. See docs/reference/limits.md.

      - alert: HengeCorruptionFound
        expr: increase(henge_scrub_damage_total[1d]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt data on its disk"
          description: >-
            The peer refetches it from the other owners. Check the kernel log and the disk's health, and replace the disk if this
            recurs.

      - alert: HengeRebuildSlow
        expr: henge_partitions_incomplete > 0
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has had incomplete replicas for two hours"
          description: >-
            They do not count for reads. `henge status` shows the progress; start any other owner that is down.

      - alert: HengeHintsOld
        expr: max by (job, owner) (henge_hint_oldest_seconds) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Writes for {{ $labels.owner }} of {{ $labels.job }} have waited for over an hour"
          description: >-
            Start that member, or replace or remove it. If it is up, its disk or memory may be full.

      - alert: HengeHintsFull
        expr: henge_hints_full == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} accepts no more hints"
          description: >-
            It can no longer stand in for owners that are down, so writes may fail. Start those owners, or remove them.

      - alert: HengeClockSkew
        expr: henge_clock_trouble == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is over a minute off"
          description: >-
            Fix its time synchronization. Until then it neither sets nor reclaims expiries, and does not propose conditional writes.

      - alert: HengeRingChangeStalled
        expr: |
          max by (job, member) (henge_ring_awaited) == 1
            unless on (job) changes(henge_ring_epoch[15m]) > 0
            unless on (job) changes(henge_ring_pulls_done[15m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The ring change in {{ $labels.job }} makes no progress, and waits for {{ $labels.member }}"
          description: >-
            Run `henge cluster status`. Start or remove that member, or cancel the change; see "A stalled change" in
            docs/operate/resize.md.

  - name: henge-capacity
    rules:
      - alert: HengeDiskFull
        expr: henge_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: >-
            The peer stores no more writes. Grow the volume or delete keys; it resumes by itself. Never delete files in its
            directory.

      - alert: HengeDiskFilling
        expr: henge_disk_free_bytes < henge_log_bytes / 4 or predict_linear(henge_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 80% full, or will be full within a day"
          description: >-
            Grow the volume, delete keys, or add peers. Other programs may use the same disk.

      - alert: HengeBackupOld
        expr: time() - (max by (job) (henge_last_backup_timestamp_seconds) > 0) > 36 * 3600
        labels: { severity: warning }
        annotations:
          summary: "The last complete backup of {{ $labels.job }} is over 36 hours old"
          description: >-
            Read the log of the backup job. This rule is silent until the cluster has had its first backup.

      - alert: HengeFollowerBehind
        expr: min by (job, follower) (henge_follower_lag_seconds) > 300
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.follower }} of {{ $labels.job }} is over five minutes behind"
          description: >-
            It has stopped, or cannot keep up. Read its log. If it has ended for good, run `henge cluster forget-follower`.

      - alert: HengeDiskSlow
        expr: histogram_quantile(0.99, rate(henge_log_write_seconds_bucket[5m])) > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Log writes on {{ $labels.instance }} take over half a second"
          description: >-
            Look for other programs on that disk, a throttled volume or a failing device.

      - alert: HengeCompactionBehind
        expr: henge_garbage_bytes > 2 * 2^30 and henge_garbage_bytes > henge_log_bytes * 2 / 3
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Two thirds of the log on {{ $labels.instance }} are garbage"
          description: >-
            Writes outrun compaction, and the disk will fill. Slow the writes, use a faster disk, or add peers.

      - alert: HengeMemoryHigh
        expr: henge_memory_committed_bytes / henge_memory_max_bytes > 0.75
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} holds or has set aside {{ $value | humanizePercentage }} of its memory budget"
          description: >-
            At about 80% it refuses new keys. Restart it with a larger --memory, delete keys, or add peers.

      - alert: HengeResidentMemoryHigh
        expr: henge_memory_measured_bytes / henge_memory_max_bytes > 0.875
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot free {{ $value | humanizePercentage }} of its memory budget"
          description: >-
            At 94% it refuses new data at all ports. Restart it with a larger --memory, or delete keys.

      - alert: HengeCertificateExpiring
        expr: henge_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within two weeks"
          description: >-
            No new connection will be possible after that. Replace the files; if that is done, the peer's log says why it refuses
            them. For short-lived certificates, lower this threshold.
