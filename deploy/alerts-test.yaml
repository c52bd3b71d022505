# promtool test rules alerts-test.yaml. Each test lists all alerts that fire at a time.
rule_files: [alerts.yaml]
tests:
  - name: one host that is cut off, an emptied host that is away and a short freeze raise nothing
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x90}
      - {series: 'up{job="quorate",instance="d"}', values: 0+0x90}
      - {series: 'quorate_has_leader{job="quorate",instance="a"}', values: 1+0x90}
      - {series: 'quorate_has_leader{job="quorate",instance="c"}', values: 0+0x90}
      - {series: 'quorate_cluster_log_serves{job="quorate",instance="a",log="shard-1"}', values: 1+0x90}
      - {series: 'quorate_cluster_log_serves{job="quorate",instance="b",log="shard-1"}', values: 1+0x90}
      - {series: 'quorate_cluster_log_serves{job="quorate",instance="c",log="shard-1"}', values: 0+0x90}
      - {series: 'quorate_cluster_log_unmet_goal{job="quorate",instance="a",log="shard-1",goal="leader"}', values: 1+0x90}
      - {series: 'quorate_cluster_log_unmet_goal{job="quorate",instance="c",log="shard-1",goal="zones"}', values: 1+0x90}
      - {series: 'quorate_cluster_host_heard{job="quorate",instance="a",host="4"}', values: 0+0x90}
      - {series: 'quorate_cluster_host_copies{job="quorate",instance="a",host="4"}', values: 0+0x90}
      - {series: 'quorate_cluster_host_active{job="quorate",instance="a",host="4"}', values: 0+0x90}
      - {series: 'quorate_peer_silence_seconds{job="quorate",instance="a",peer="4"}', values: 0+60x90}
      - {series: 'quorate_cluster_frozen_slots{job="quorate",instance="a"}', values: 0+0x89 8192}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="a",setting="tls-cert"}', values: 2000000+0x90}
    promql_expr_test:
      - {expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 90m, exp_samples: []}

  - name: a cluster without any host is down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 0+0x5 stale}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: &down [{labels: '{alertname="QuorateDown"}', value: 1}]}
      - {expr: *firing, eval_time: 20m, exp_samples: *down}

  - name: outages are critical after a minute
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x2}
      - {series: 'quorate_has_leader{job="quorate",instance="a"}', values: 0+0x2}
      - {series: 'quorate_cluster_log_serves{job="quorate",instance="a",log="shard-1"}', values: 1+0x2}
      - {series: 'quorate_cluster_log_serves{job="quorate",instance="a",log="shard-2"}', values: 0+0x2}
      - {series: 'quorate_cluster_frozen_slots{job="quorate",instance="a"}', values: 8192+0x2}
      - {series: 'quorate_cluster_ports_taken{job="quorate",instance="a"}', values: 1+0x2}
      - {series: 'quorate_disk_full{job="quorate",instance="a"}', values: 0+0x2}
      - {series: 'quorate_memory_full{job="quorate",instance="a"}', values: 1+0x2}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m, exp_samples: []}
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader"}', value: 1}
          - {labels: '{alertname="QuorateShardDown"}', value: 1}
          - {labels: '{alertname="QuorateSlotsFrozen"}', value: 1}
          - {labels: '{alertname="QuoratePortTaken"}', value: 1}
          - {labels: '{alertname="QuorateHostFull"}', value: 1}
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateShardDown
        exp_alerts:
          - exp_labels: {job: quorate, log: shard-2, severity: critical}
            exp_annotations: {summary: shard-2 takes no writes. The page of any host names the next step.}

  - name: the cluster gets time to mend what it can
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x60}
      - {series: 'quorate_has_leader{job="quorate",instance="a"}', values: 1+0x60}
      - {series: 'quorate_cluster_host_heard{job="quorate",instance="a",host="3"}', values: 0+0x60}
      - {series: 'quorate_cluster_host_copies{job="quorate",instance="a",host="3"}', values: 1+0x60}
      - {series: 'quorate_cluster_log_wanted_copies{job="quorate",instance="a",log="shard-1"}', values: 3+0x60}
      - {series: 'quorate_cluster_log_live_copies{job="quorate",instance="a",log="shard-1"}', values: 2+0x60}
      - {series: 'quorate_cluster_catalog_wanted_copies{job="quorate",instance="a"}', values: 3+0x60}
      - {series: 'quorate_cluster_catalog_live_copies{job="quorate",instance="a"}', values: 2+0x60}
      - {series: 'quorate_cluster_log_unmet_goal{job="quorate",instance="a",log="shard-1",goal="drain"}', values: 1+0x60}
      - {series: 'quorate_cluster_problems{job="quorate",instance="a"}', values: 1+0x60}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate",instance="a",setting="tls-cert"}', values: 1000000+0x60}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 14m, exp_samples: [&silent {labels: '{alertname="QuorateHostSilent"}', value: 1}]}
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - *silent
          - {labels: '{alertname="QuorateCopiesMissing"}', value: 1}
          - {labels: '{alertname="QuorateVotersMissing"}', value: 1}
          - {labels: '{alertname="QuorateGoalNotMet"}', value: 1}
          - {labels: '{alertname="QuorateProblem"}', value: 1}
          - {labels: '{alertname="QuorateCertificateExpires"}', value: 1}

  - name: a dead host that has only the first log is named
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_cluster_host_heard{job="quorate",instance="a",host="3"}', values: 0+0x5}
      - {series: 'quorate_cluster_host_active{job="quorate",instance="a",host="3"}', values: 1+0x5}
      - {series: 'quorate_cluster_host_copies{job="quorate",instance="a",host="3"}', values: 0+0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateHostSilent"}', value: 1}

  - name: a dead member is named without a catalog
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'up{job="quorate",instance="c"}', values: 0+0x5}
      - {series: 'quorate_has_leader{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_peer_silence_seconds{job="quorate",instance="a",peer="2"}', values: 0.05+0x5}
      - {series: 'quorate_peer_silence_seconds{job="quorate",instance="a",peer="3"}', values: 0+60x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateMemberSilent"}', value: 1}
          - {labels: '{alertname="QuorateMemberNotScraped"}', value: 1}

  - name: a program's catalog is down while its logs have leaders
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_has_leader{job="quorate",instance="a",log="log-1"}', values: 1+0x5}
      - {series: 'quorate_cluster_catalog_serves{job="quorate",instance="a"}', values: 0+0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateNoLeader"}', value: 1}

  - name: mended damage is told, of a first log, a shard and a program's log
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_state_differs{job="quorate",instance="a"}', values: 0 1 0 0 0}
      - {series: 'quorate_shard_state_differs{job="quorate",instance="b",shard="1"}', values: 0 1 0 0 0}
      - {series: 'quorate_state_differs{job="quorate",instance="c",log="log-1"}', values: 0 1 0 0 0}
      - {series: 'quorate_files_damaged{job="quorate",instance="a"}', values: 0 1 0 0 0}
      - {series: 'quorate_shard_files_damaged{job="quorate",instance="b",shard="1"}', values: 0 1 0 0 0}
      - {series: 'quorate_files_damaged{job="quorate",instance="c",log="log-1"}', values: 0 1 0 0 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateStateDiffers"}', value: 3}
          - {labels: '{alertname="QuorateFilesDamaged"}', value: 3}

  - name: damage that was mended between two scrapes is told
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_state_differences_total{job="quorate",instance="a"}', values: 0 1 1}
      - {series: 'quorate_shard_file_checks_failed_total{job="quorate",instance="a",shard="1"}', values: 0 1 1}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="QuorateStateDiffers"}', value: 1}
          - {labels: '{alertname="QuorateFilesDamaged"}', value: 1}

  - name: each goal that stays unmet is told, also an unknown one, in both forms
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x360}
      - {series: 'quorate_has_leader{job="compact",instance="a"}', values: 1+0x360}
      - {series: 'quorate_cluster_log_unmet_goal{job="compact",instance="a",log="acme",goal="unknown"}', values: 1+0x360}
      - {series: 'quorate_cluster_log_unmet_goal{job="compact",instance="a",log="acme",goal="leader"}', values: 1+0x360}
      - {series: 'quorate_cluster_catalog_unmet_goal{job="compact",instance="a",goal="zones"}', values: 1+0x360}
      - {series: 'quorate_has_leader{job="full",instance="a",log="log-0"}', values: 1+0x360}
      - {series: 'quorate_cluster_log_unmet_goal{job="full",instance="a",log="acme",goal="version"}', values: 1+0x360}
      # This host is cut off, but leads a log with one copy.
      - {series: 'quorate_has_leader{job="full",instance="c",log="log-0"}', values: 0+0x360}
      - {series: 'quorate_has_leader{job="full",instance="c",log="log-2"}', values: 1+0x360}
      - {series: 'quorate_cluster_log_unmet_goal{job="full",instance="c",log="acme",goal="copies"}', values: 1+0x360}
    promql_expr_test:
      - {expr: *firing, eval_time: 59m, exp_samples: []}
      - {expr: *firing, eval_time: 1h, exp_samples: [&goals {labels: '{alertname="QuorateGoalNotMet"}', value: 3}]}
      - {expr: *firing, eval_time: 6h, exp_samples: [*goals, {labels: '{alertname="QuorateLoadUneven"}', value: 1}]}

  - name: the troubles of a copy are told in the compact form, which leaves out their zeros
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x5}
      - {series: 'quorate_disk_full{job="quorate",instance="a"}', values: 0+0x5}
      - {series: 'quorate_disk_full{job="quorate",instance="a",log="acme"}', values: _ 1 1 1 1}
      - {series: 'quorate_state_differs{job="quorate",instance="a",log="acme"}', values: _ 1 stale}
      - {series: 'quorate_state_differences_total{job="quorate",instance="b",log="acme"}', values: 0 1 1}
      - {series: 'quorate_files_damaged{job="quorate",instance="a",log="acme"}', values: _ 1 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="QuorateHostFull"}', value: 1}
          - {labels: '{alertname="QuorateStateDiffers"}', value: 2}
          - {labels: '{alertname="QuorateFilesDamaged"}', value: 1}

  - name: findings are told, but neither notes nor what only a cut-off host sees
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1+0x30}
      - {series: 'quorate_has_leader{job="peers",instance="a"}', values: 1+0x30}
      - {series: 'quorate_is_leader{job="peers",instance="a"}', values: 1+0x30}
      - {series: 'quorate_cluster_findings{job="peers",instance="a",cause="blocked",level="down"}', values: 1+0x30}
      - {series: 'quorate_has_leader{job="peers",instance="c"}', values: 0+0x30}
      - {series: 'quorate_cluster_findings{job="peers",instance="c",cause="no_leader",level="down"}', values: 1+0x30}
      - {series: 'quorate_has_leader{job="full",instance="a",log="log-0"}', values: 1+0x30}
      - {series: 'quorate_cluster_findings{job="full",instance="a",cause="unknown",level="degraded"}', values: 9+0x30}
      - {series: 'quorate_cluster_findings{job="full",instance="a",cause="single_copies",level="note"}', values: 1+0x30}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: [&only {labels: '{alertname="QuorateOnlyLogDown"}', value: 1}]}
      - {expr: *firing, eval_time: 30m, exp_samples: [*only, {labels: '{alertname="QuorateFindingLasts"}', value: 2}]}
