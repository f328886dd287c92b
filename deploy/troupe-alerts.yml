# What deserves somebody's attention. docs/monitoring.md says what to do about each.
groups:
  - name: troupe-agents
    rules:
      - alert: TroupeAgentDown
        expr: up{job="apiserver"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The agent of {{ $labels.instance }} does not answer.
      - alert: TroupeActorFails
        expr: increase(troupe_actor_failures_total[10m]) >= 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Actors {{ $labels.kind }} of {{ $labels.instance }} fail again and again.
      - alert: TroupeActorLeftAlone
        expr: troupe_actors{state="failed"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} actors {{ $labels.kind }} of {{ $labels.instance }} have failed too often: what they are for does not happen."
      - alert: TroupeActorBehind
        expr: troupe_actor_oldest_message_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A message has waited for {{ $value | humanizeDuration }} for one of the actors {{ $labels.kind }} of {{ $labels.instance }}.

  - name: troupe-journal
    rules:
      - alert: TroupeNoLeader
        expr: max(troupe_journal_leader) < 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No server leads, so nothing can be changed. Containers go on.
      - alert: TroupeLeaderChanges
        expr: max(delta(troupe_journal_term[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: Leadership has changed {{ $value | humanize }} times within an hour.
      - alert: TroupeJournalSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(troupe_journal_sync_duration_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to write a change down.
      - alert: TroupeReplicasDiffer
        expr: troupe_journal_checksum_mismatch > 0 or time() - troupe_journal_last_rebuild_timestamp_seconds{reason="checksum"} < 3600
        labels: {severity: critical}
        annotations:
          summary: The state on {{ $labels.instance }} had a different checksum than on another server.
      - alert: TroupeReplicaRebuilt
        expr: time() - troupe_journal_last_rebuild_timestamp_seconds{reason="damage"} < 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found its journal damaged and rebuilds it from the leader."
      - alert: TroupeReplicaBehind
        expr: scalar(max(troupe_replica_changes)) - troupe_replica_changes > 1000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not know the last {{ $value | humanize }} changes."

  - name: troupe-services
    rules:
      - alert: TroupeAPIFails
        expr: |
          sum by (instance) (rate(apiserver_request_total{code=~"5.."}[5m]))
            / sum by (instance) (rate(apiserver_request_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
      - alert: TroupeAPIFull
        expr: sum by (instance) (rate(apiserver_request_total{code="429"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns requests away: more come at once than its limits allow."
      - alert: TroupeDNSFails
        expr: |
          sum by (instance) (rate(coredns_dns_responses_total{rcode="SERVFAIL"}[5m]))
            / sum by (instance) (rate(coredns_dns_responses_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the names that pods of {{ $labels.instance }} ask for are not found out."
      - alert: TroupeServiceRulesFail
        expr: increase(kubeproxy_sync_proxy_rules_nftables_sync_failures_total[10m]) >= 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The kernel of {{ $labels.instance }} refuses the rules of services, so connections may lead to pods that are gone.

  - name: troupe-machines
    rules:
      - alert: TroupeMachineNotReady
        expr: kube_node_status_condition{condition="Ready", status="true"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Machine {{ $labels.node }} is not ready.
      - alert: TroupeMachineMemory
        expr: |
          container_memory_working_set_bytes{id="/"} / on (instance) machine_memory_bytes > 0.9
            or predict_linear(container_memory_working_set_bytes{id="/"}[1h], 4 * 3600) / on (instance) machine_memory_bytes > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs out of memory, now or within four hours."

  - name: troupe-pods
    rules:
      - alert: TroupePodWaits
        expr: sum by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Unknown"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} does not start.
      - alert: TroupeContainerRestarts
        expr: increase(kube_pod_container_status_restarts_total[15m]) >= 4
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} ends again and again.
      - alert: TroupeContainerOutOfMemory
        expr: increase(container_oom_events_total{container!=""}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} needed more memory than it may have.
      - alert: TroupeDeploymentIncomplete
        expr: kube_deployment_spec_replicas - on (namespace, deployment) kube_deployment_status_replicas_available > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Deployment {{ $labels.namespace }}/{{ $labels.deployment }} lacks {{ $value }} replicas.
