# Prometheus alerting rules for Troupe. docs/operate/monitoring.md describes the response to each alert.
groups:
  - name: troupe-problems
    rules:
      # The sums leave out the instance and the code, which can change while a problem lasts.
      - alert: TroupeProblem
        expr: sum by (resource) (troupe_problems{severity="error"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} objects of the resource {{ $labels.resource }} do not work. Run "troupe why -A".'
      - alert: TroupeDegraded
        expr: sum by (resource) (troupe_problems{severity="warning"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} objects of the resource {{ $labels.resource }} need attention. Run "troupe why -A".'
      - alert: TroupeProblemsUnchecked
        expr: time() - max(troupe_problems_checked_timestamp_seconds) > 1200
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader has not completed a check for problems for {{ $value | humanizeDuration }}.

  - name: troupe-agents
    rules:
      - alert: TroupeAgentDown
        expr: max without (via) (up{job="apiserver"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The agent on {{ $labels.instance }} is not responding.
      - alert: TroupeMetricsMissing
        # If discovery fails from Prometheus' start, there are no targets, and no other alert can fire.
        expr: absent(up{job="apiserver"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node. If its credential has expired, replace it with "troupe credential create".
      - alert: TroupeAgentCrashLooping
        # The range bridges the scrapes that fail while the agent restarts.
        expr: max_over_time(troupe_agent_crash_looping[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The agent on {{ $labels.instance }} is crashing repeatedly.
      - alert: TroupeActorFails
        expr: increase(troupe_actor_failures_total[10m]) >= 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Actors of kind {{ $labels.kind }} on {{ $labels.instance }} are failing repeatedly.
      - alert: TroupeActorLeftAlone
        expr: troupe_actors{state="failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} actors of kind {{ $labels.kind }} on {{ $labels.instance }} have failed and wait for a retry."
      - alert: TroupeActorBehind
        expr: troupe_actor_oldest_message_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A message has been queued for {{ $value | humanizeDuration }} for an actor of kind {{ $labels.kind }} on {{ $labels.instance }}.
      - alert: TroupeCallOverdue
        # A container's actor also waits for the app's lifecycle hooks, so its calls get an hour.
        expr: troupe_actor_oldest_call_seconds and troupe_actor_overdue_calls > 0 unless troupe_actor_oldest_call_seconds{kind="node/pods/*/*"} < 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Actors of kind {{ $labels.kind }} on {{ $labels.instance }} wait for an overdue call. Their oldest call began {{ $value | humanizeDuration }} ago.

  - name: troupe-journal
    rules:
      - alert: TroupeNoLeader
        expr: max(troupe_journal_leader) < 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so writes fail. Containers keep running.
      - alert: TroupeLeaderChanges
        expr: max(delta(troupe_journal_term[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader changed {{ $value | humanize }} times in the last hour.
      - alert: TroupeJournalSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(troupe_journal_sync_duration_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of journal sync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
      - alert: TroupeJournalStalled
        expr: troupe_journal_pending_write_seconds > 10
        labels: {severity: critical}
        annotations:
          summary: A journal write on {{ $labels.instance }} has been waiting for the disk for {{ $value | humanizeDuration }}.
      - alert: TroupeReplicasDiffer
        expr: troupe_journal_checksum_mismatch > 0 or time() - troupe_journal_last_rebuild_timestamp_seconds{reason="checksum"} < 3600
        labels: {severity: critical}
        annotations:
          summary: The state on {{ $labels.instance }} had a different checksum than on another server.
      - alert: TroupeReplicaRebuilt
        expr: time() - troupe_journal_last_rebuild_timestamp_seconds{reason="damage"} < 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found its journal damaged and is rebuilding it from the leader."
      - alert: TroupeReplicaBehind
        expr: scalar(max(troupe_replica_changes)) - troupe_replica_changes > 1000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} changes behind the other nodes."

  - name: troupe-services
    rules:
      - alert: TroupeAPIFails
        expr: |
          sum by (instance) (rate(apiserver_request_total{code=~"5.."}[5m]))
            / sum by (instance) (rate(apiserver_request_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the API requests to {{ $labels.instance }} are failing."
      - alert: TroupeAPIFull
        expr: sum by (instance) (rate(apiserver_request_total{code="429"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting API requests with status 429 because of its concurrency limits."
      - alert: TroupeDNSFails
        expr: |
          sum by (instance) (rate(coredns_dns_responses_total{rcode="SERVFAIL"}[5m]))
            / sum by (instance) (rate(coredns_dns_responses_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the DNS queries on {{ $labels.instance }} are failing with SERVFAIL."
      - alert: TroupeServiceRulesFail
        expr: increase(kubeproxy_sync_proxy_rules_nftables_sync_failures_total[10m]) >= 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Updates of the Service rules on {{ $labels.instance }} are failing, so traffic may be sent to deleted pods.

  - name: troupe-machines
    rules:
      - alert: TroupeMachineNotReady
        expr: kube_node_status_condition{condition="Ready", status="true"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} is not ready.
      - alert: TroupeMachineMemory
        expr: |
          container_memory_working_set_bytes{id="/"} / on (instance) machine_memory_bytes > 0.9
            or predict_linear(container_memory_working_set_bytes{id="/"}[1h], 4 * 3600) / on (instance) machine_memory_bytes > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 90% of its memory or is predicted to run out within four hours."

  - name: troupe-backups
    rules:
      - alert: TroupeVolumeBackupFails
        expr: max by (namespace, persistentvolumeclaim) (troupe_volume_backup_failing + troupe_volume_backup_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backups of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} are failing or overdue.
      - alert: TroupeStandbyOutdated
        expr: max by (namespace, persistentvolumeclaim) (troupe_volume_standby_failing + troupe_volume_standby_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The standby copy of PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is missing or is not being updated.
      - alert: TroupeStateBackupFails
        expr: max(troupe_state_backup_failing + troupe_state_backup_overdue) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backups of the cluster state are failing or overdue.
      - alert: TroupeStateSnapshotOverdue
        # A new server reports the timestamp 0 for ten minutes, until its first snapshot.
        expr: time() - troupe_state_snapshot_timestamp_seconds > troupe_state_snapshot_interval_seconds
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not saved its scheduled snapshot of the cluster state to its disk."

  - name: troupe-pods
    rules:
      - alert: TroupePodWaits
        expr: sum by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Unknown"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} has been Pending or Unknown for more than 10 minutes.
      - alert: TroupeContainerRestarts
        expr: increase(kube_pod_container_status_restarts_total[15m]) >= 4
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} is restarting repeatedly.
      - alert: TroupeContainerOutOfMemory
        expr: increase(container_oom_events_total{container!=""}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} had a process killed for running out of memory.
      - alert: TroupeCertificateFails
        expr: max(troupe_https_certificates{state="Failing"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} TLS certificates of Ingresses cannot be issued or renewed."
      - alert: TroupeDeploymentIncomplete
        expr: kube_deployment_spec_replicas - on (namespace, deployment) kube_deployment_status_replicas_available > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Deployment {{ $labels.namespace }}/{{ $labels.deployment }} has {{ $value }} unavailable replicas.
