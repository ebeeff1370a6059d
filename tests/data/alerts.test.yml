# For `promtool test rules`: each alert whose text has a value.
rule_files: [../../docs/operate/alerts.yml]
evaluation_interval: 5m
tests:
  - interval: 5m
    input_series:
      # 100 GiB, which fall by 1 GiB every five minutes.
      - { series: 'drover_storage_free_bytes{instance="falling"}', values: 107374182400-1073741824x12 }
      - { series: 'drover_storage_free_bytes{instance="low"}', values: 1073741824x12 }
      - { series: 'drover_storage_free_bytes{instance="fine"}', values: 107374182400x12 }
      - { series: 'drover_raft_leaderless_groups{instance="a"}', values: 1x12 }
      - { series: 'drover_raft_silent_replicas{instance="a"}', values: 2x12 }
      - { series: 'drover_tls_expiry_seconds{instance="soon", certificate="ca"}', values: 7200x12 }
      - { series: 'drover_tls_expiry_seconds{instance="past", certificate="ca"}', values: -7200x12 }
      - { series: 'drover_tls_expiry_seconds{instance="soon", certificate="server"}', values: 7200x12 }
      - { series: 'drover_tls_expiry_seconds{instance="past", certificate="server"}', values: -7200x12 }
      - { series: 'drover_tls_expiry_seconds{instance="soon", certificate="acme"}', values: 7200x12 }
      - { series: 'drover_tls_expiry_seconds{instance="past", certificate="acme"}', values: -7200x12 }
      - { series: 'drover_storage_fsync_seconds_bucket{instance="a", le="0.25"}', values: 0x12 }
      - { series: 'drover_storage_fsync_seconds_bucket{instance="a", le="0.5"}', values: 0+100x12 }
      - { series: 'drover_storage_fsync_seconds_bucket{instance="a", le="+Inf"}', values: 0+100x12 }
    alert_rule_test:
      - alertname: DroverDiskFillsUp
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, instance: falling }
            exp_annotations:
              summary: "The disk of falling has 88GiB free: it is almost full, or may be within two days"
              action: &DroverDiskFillsUp "Enlarge the disk, or keep less telemetry (retention.age, retention.bytes)."
          - exp_labels: { severity: warning, instance: low }
            exp_annotations:
              summary: "The disk of low has 1GiB free: it is almost full, or may be within two days"
              action: *DroverDiskFillsUp
      - alertname: DroverGroupWithoutLeader
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "a knows no leader for 1 of its groups: it cannot serve their devices"
              action: "Restart the unreachable nodes: drover cluster status --groups."
      - alertname: DroverReplicaSilent
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a gets no answer from 2 of the replicas that it leads: fewer failures can be survived"
              action: "Restart the unreachable node, or replace it."
      - alertname: DroverDiskSlow
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "One in 100 fsyncs of a takes more than about 497.5ms"
              action: "Check for other load on the disk. Every acknowledgement waits for it."
      - alertname: DroverCaExpires
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, instance: soon, certificate: ca }
            exp_annotations:
              summary: "The hub's CA expires in 2h 0m 0s"
              action: &DroverCaExpires "Run drover cluster ca rotate, give all devices the new CA, then run drover cluster ca finish."
          - exp_labels: { severity: warning, instance: past, certificate: ca }
            exp_annotations:
              summary: "The hub's CA has expired"
              action: *DroverCaExpires
      - alertname: DroverCertificateExpires
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, instance: soon, certificate: server }
            exp_annotations:
              summary: "The server certificate of soon expires in 2h 0m 0s"
              action: &DroverCertificateExpires "Replace the files, then systemctl reload drover."
          - exp_labels: { severity: warning, instance: past, certificate: server }
            exp_annotations:
              summary: "The server certificate of past has expired"
              action: *DroverCertificateExpires
      - alertname: DroverCertificateExpiresNow
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: critical, instance: soon, certificate: server }
            exp_annotations:
              summary: "The server certificate of soon expires in 2h 0m 0s"
              action: &DroverCertificateExpiresNow "Replace the files, then systemctl reload drover. Clients cannot connect once it has expired."
          - exp_labels: { severity: critical, instance: past, certificate: server }
            exp_annotations:
              summary: "The server certificate of past has expired"
              action: *DroverCertificateExpiresNow
      - alertname: DroverAcmeCertificateExpires
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: critical, instance: soon, certificate: acme }
            exp_annotations:
              summary: "The ACME certificate was not renewed, and expires in 2h 0m 0s"
              action: &DroverAcmeCertificateExpires "Search the logs of all nodes for ACME. Fix the cause, then restart a node to retry."
          - exp_labels: { severity: critical, instance: past, certificate: acme }
            exp_annotations:
              summary: "The ACME certificate was not renewed, and has expired"
              action: *DroverAcmeCertificateExpires
