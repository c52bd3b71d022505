# Alert rules for Prometheus. Scrape the hosts of each cluster as one job, with "quorate" in its name.
# They serve for quorate-kv, with --seeds or --peers, and for a program on `Cluster`, and for both forms of the metrics.
# Each host reports the health of the whole cluster, and one that is cut off sees all others down. So the rules take the median.
groups:
  - name: quorate
    rules:
      - alert: QuorateDown
        expr: max by (job) (up{job=~".*quorate.*"}) == 0 or absent(up{job=~".*quorate.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No host answers.
      - alert: QuorateNoLeader
        expr: >-
          max by (job) (quorate_has_leader) == 0
          or max by (job) (quorate_cluster_catalog_serves) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The first log has no leader, so it takes no writes, and nothing is repaired. Start its voters.
      - alert: QuorateOnlyLogDown
        # Under --peers, the log may have a leader and yet take no writes.
        expr: >-
          max by (job, cause) (quorate_cluster_findings{level="down"}
          and on (job, instance) quorate_is_leader == 1)
          unless on (job) quorate_cluster_catalog_serves
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The log takes no writes: {{ $labels.cause }}. The page of its leader names the next step."
      - alert: QuorateShardDown
        expr: quantile by (job, log) (0.5, quorate_cluster_log_serves) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.log }} takes no writes. The page of any host names the next step."
      - alert: QuorateSlotsFrozen
        expr: max by (job) (quorate_cluster_frozen_slots) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A split or a change of policy keeps slots frozen. See QUORATE CHANGES.
      - alert: QuoratePortTaken
        expr: quorate_cluster_ports_taken > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot listen at the port of a data set. Free that port."
      - alert: QuorateHostFull
        expr: max by (job, instance) (quorate_disk_full > 0 or quorate_shard_disk_full > 0 or quorate_memory_full > 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk or the memory of {{ $labels.instance }} is full. Add room, or delete keys."
      - alert: QuorateStateDiffers
        # The member may rebuild its state between two scrapes, but the cause stays.
        expr: >-
          max by (job, instance) (max_over_time(quorate_state_differs[30m]) > 0
          or max_over_time(quorate_shard_state_differs[30m]) > 0
          or increase(quorate_state_differences_total[30m]) > 0
          or increase(quorate_shard_state_differences_total[30m]) > 0)
        labels: {severity: critical}
        annotations:
          summary: >-
            A state on {{ $labels.instance }} has differed from that of the majority. Check the
            memory of that host, and that the state machine is deterministic.
      - alert: QuorateFilesDamaged
        expr: >-
          max by (job, instance) (max_over_time(quorate_files_damaged[30m]) > 0
          or max_over_time(quorate_shard_files_damaged[30m]) > 0
          or increase(quorate_file_checks_failed_total[30m]) > 0
          or increase(quorate_shard_file_checks_failed_total[30m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged files. Check its disk."
      - alert: QuorateHostSilent
        # A host that is drained and empty may stay away.
        expr: >-
          quantile by (job, host) (0.5, quorate_cluster_host_heard) < 1
          and (quantile by (job, host) (0.5, quorate_cluster_host_active) > 0
          or quantile by (job, host) (0.5, quorate_cluster_host_copies) > 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} is silent. Start it, or replace and remove it."
      - alert: QuorateMemberSilent
        # Without a catalog, only the leader tells who is missing.
        expr: >-
          min by (job, peer) (quorate_peer_silence_seconds) > 5
          unless on (job) quorate_cluster_host_heard
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not hear member {{ $labels.peer }}. Start it, or replace it."
      - alert: QuorateMemberNotScraped
        # Without a catalog, no other member tells of its troubles, and it may be that leader.
        expr: up == 0 and on (job) quorate_has_leader unless on (job) quorate_cluster_host_heard
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves no metrics. Start it, or check --metrics-addr."
      - alert: QuorateCopiesMissing
        # A cluster that manages itself begins to replace them after five minutes.
        expr: quantile by (job, log) (0.5, quorate_cluster_log_wanted_copies - quorate_cluster_log_live_copies) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.log }} has too few live copies. Start its hosts, or add one."
      - alert: QuorateVotersMissing
        expr: quantile by (job) (0.5, quorate_cluster_catalog_wanted_copies - quorate_cluster_catalog_live_copies) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The catalog has too few live voters. Start them, or add a host.
      - alert: QuorateGoalNotMet
        # It names the exceptions, which have alerts of their own, so that it covers each new goal.
        # Only hosts that hear the leader of the catalog count. The full form of a `Cluster` calls that log-0.
        expr: >-
          count by (job, goal) (
          (quorate_cluster_log_unmet_goal{goal!~"service|leader|balance"}
          or quorate_cluster_catalog_unmet_goal{goal!~"service|leader|balance"})
          and on (job, instance) quorate_has_leader{log=~"|log-0"} == 1)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Logs have not met the goal {{ $labels.goal }} for an hour. The page of any host says why."
      - alert: QuorateLoadUneven
        # These goals cost only speed, and evening out a large cluster takes hours.
        expr: >-
          count by (job, goal) (
          (quorate_cluster_log_unmet_goal{goal=~"leader|balance"}
          or quorate_cluster_catalog_unmet_goal{goal=~"leader|balance"})
          and on (job, instance) quorate_has_leader{log=~"|log-0"} == 1)
        for: 6h
        labels: {severity: info}
        annotations:
          summary: "Logs have not met the goal {{ $labels.goal }} for six hours. The page of any host says why."
      - alert: QuorateFindingLasts
        # It covers each cause, also under --peers. Only one host may know of a cause, so it takes no median.
        expr: >-
          max by (job, cause) (quorate_cluster_findings{level!="note",cause!="moving"}
          and on (job, instance) quorate_has_leader{log=~"|log-0"} == 1)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The problem {{ $labels.cause }} has lasted for half an hour. The page names the next step."
      - alert: QuorateProblem
        expr: quantile by (job) (0.5, quorate_cluster_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A host waits to be added, is full, or is cut off from the leader of the catalog. See the page of any host.
      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of --{{ $labels.setting }} on {{ $labels.instance }} expires within two weeks."
