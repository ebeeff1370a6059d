# Alerts for Prometheus, to be copied and adapted: rule_files: [alerts.yml].
# They expect a job named drover that scrapes listen.http of each node. docs/reference/metrics.md explains every metric.
groups:
  - name: drover
    rules:
      - alert: DroverNodeDown
        expr: up{job="drover"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          action: "Check its service and its log. The exit code says what to do: docs/reference/exit-codes.md."

      - alert: DroverGroupWithoutLeader
        expr: drover_raft_leaderless_groups > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader for {{ $value }} of its groups: it cannot serve their devices"
          action: "Restart the unreachable nodes: drover cluster status --groups."

      - alert: DroverReplicaBehind
        expr: drover_raft_replica_lag_entries > 5000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower of {{ $labels.instance }} does not catch up: the next failure may stop writes"
          action: "drover cluster status --groups names it. Check its disk and network, and restart no other node."

      - alert: DroverGroupStopped
        expr: drover_raft_groups_stopped_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has stopped a replica that failed"
          action: "Check the disk, then drover cluster rebuild."

      - alert: DroverDownlinkOverwritten
        expr: increase(drover_types_queue_conflicts_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} may have removed another sender's downlink at The Things Stack"
          action: "Its log names the sensor. See docs/guides/devices/ttn.md."

      - alert: DroverStorageFailed
        expr: drover_storage_failures_total > 0
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.instance }} has failed, and the node is stopping"
          action: "Check the kernel's log (dmesg) before you start it again."

      - alert: DroverDiskFull
        expr: increase(drover_actors_refused_total{reason="disk_full"}[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses writes: its disk is full"
          action: "Free space or enlarge the disk. Writes resume automatically."

      - alert: DroverDiskFillsUp
        expr: >
          drover_storage_free_bytes < 10e9
          or (drover_storage_free_bytes and predict_linear(drover_storage_free_bytes[6h], 2 * 86400) < 0)
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B free: it is almost full, or may be within two days"
          action: "Enlarge the disk, or keep less telemetry (retention.age, retention.bytes)."

      - alert: DroverRouteDead
        expr: sum by (instance) (drover_consumers_running{health="dead"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "A route at {{ $labels.instance }} has failed to deliver for more than an hour"
          action: "drover routes list shows which, and why. Events wait until retention deletes them."

      - alert: DroverReaderAtRisk
        expr: drover_consumers_at_risk > 0
        labels: { severity: warning }
        annotations:
          summary: "Retention is about to overtake a reader at {{ $labels.instance }}"
          action: "drover messages gaps shows which. Let it catch up, or keep messages for longer."

      - alert: DroverDeadLetters
        expr: increase(drover_consumers_dead_letters_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A receiver has rejected events of a route at {{ $labels.instance }}"
          action: "drover routes dead-letters shows why. Fix the receiver, then run drover routes replay."

      - alert: DroverCaExpires
        expr: drover_tls_expiry_seconds{certificate="ca"} < 365 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The hub's CA {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          action: "Run drover cluster ca rotate, give all devices the new CA, then run drover cluster ca finish."

      - alert: DroverCertificateExpires
        expr: drover_tls_expiry_seconds{certificate=~"server|peer"} < 21 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          action: "Replace the files, then systemctl reload drover."

      - alert: DroverCertificateExpiresNow
        expr: drover_tls_expiry_seconds{certificate=~"server|peer"} < 3 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          action: "Replace the files, then systemctl reload drover. Clients cannot connect once it has expired."

      - alert: DroverEncryptionKeyProblem
        expr: drover_storage_key_problem > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot read its encryption key, or cannot encrypt its store"
          action: "Do not restart the node. Read its log, and put the key file back."

      - alert: DroverAcmeFails
        expr: drover_acme_failures > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The hub cannot obtain its certificate by ACME"
          action: "Search the logs of all nodes for ACME. Check that port 443 of acme.host_name reaches listen.https."

      - alert: DroverAcmeCertificateExpires
        expr: drover_tls_expiry_seconds{certificate="acme"} < 3 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The ACME certificate was not renewed, and {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          action: "Search the logs of all nodes for ACME. Fix the cause, then restart a node to retry."

      - alert: DroverReplicaSilent
        expr: drover_raft_silent_replicas > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} gets no answer from {{ $value }} of the replicas that it leads: fewer failures can be survived"
          action: "Restart the unreachable node, or replace it."

      - alert: DroverDiskSlow
        expr: >
          histogram_quantile(0.99, rate(drover_storage_fsync_seconds_bucket[10m])) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "One in 100 fsyncs of {{ $labels.instance }} takes more than about {{ $value | humanizeDuration }}"
          action: "Check for other load on the disk. Every acknowledgement waits for it."

      - alert: DroverLeadersChangeOften
        expr: increase(drover_raft_leader_changes_total[1h]) > 10 * (drover_raft_led_groups + 1)
        labels: { severity: warning }
        annotations:
          summary: "Leaders change often at {{ $labels.instance }}"
          action: "Check DELAY and SYNC in drover cluster status: a node with too little CPU, or a slow disk or network."

      - alert: DroverConnectionsTurnedAway
        expr: rate(drover_admission_rejected_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit"
          action: "Raise limits.connections and LimitNOFILE, or add a node."

      - alert: DroverBackupsFail
        expr: max(drover_backup_failing) > 0 or time() - max(drover_backup_last_success_timestamp_seconds > 0) > 2 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Scheduled backups fail, or the last one is two days old"
          action: "Read why with drover cluster status."

      - alert: DroverCampaignStopped
        expr: increase(drover_firmware_campaign_stops_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A firmware campaign has stopped by itself"
          action: "Find it with drover campaigns list, and read why with drover campaigns get."

      - alert: DroverCampaignWaits
        expr: max by (status) (drover_firmware_campaigns{status=~"awaiting-approval|paused|rolling-back"}) > 0
        for: 24h
        labels: { severity: warning }
        annotations:
          summary: "A firmware campaign has been {{ $labels.status }} for a day"
          action: "Read why with drover campaigns get. Then approve, resume or cancel it."
