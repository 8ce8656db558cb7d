# Prometheus alert rules. They expect the nodes to be scraped by a job called `troupe`.
groups:
  - name: troupe
    rules:
      - alert: TroupeNodeDown
        expr: up{job="troupe"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Node {{ $labels.instance }} does not respond.
      - alert: TroupeRequestsFailing
        expr: sum by (instance) (rate(troupe_http_requests_total{status="5xx"}[5m]) or rate(troupe_http_refused_total{status=~"5.."}[5m])) > 0.01 * sum by (instance) (rate(troupe_http_requests_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 1% of the requests to {{ $labels.instance }} fail.
      - alert: TroupeReplicasDiverged
        expr: increase(troupe_consistency_checks_total{outcome=~"diverged|no_majority"}[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: Store {{ $labels.store }} has found replicas with different data.
      - alert: TroupeWritesStopped
        expr: troupe_engine{property="write_stopped"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The storage engine of Store {{ $labels.store }} has stopped writes.
      - alert: TroupeReplicasHalted
        expr: troupe_replicas_halted > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Store {{ $labels.store }} has replicas that are halted or quarantined. See /v1/actors/restarts.
      - alert: TroupeLowDiskSpace
        expr: troupe_store_available_bytes < 0.2 * troupe_store_capacity_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The disk of Store {{ $labels.store }} is over 80% full.
      - alert: TroupeSlowDisk
        expr: histogram_quantile(0.99, rate(troupe_raft_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Syncs on Store {{ $labels.store }} take over 100 ms.
      - alert: TroupeActorCrashed
        expr: increase(troupe_actor_restarts_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: A {{ $labels.kind }} actor on {{ $labels.instance }} has crashed. See /v1/actors/restarts.
      - alert: TroupeOverloaded
        expr: rate(troupe_http_admission_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} rejects requests because it is busy.
      - alert: TroupeGarbageCollectionStuck
        expr: time() - max(troupe_gc_finished_seconds > 0) > 3 * 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Garbage collection has not finished a round for three hours. See /v1/gc.
      - alert: TroupeCertificateExpiring
        expr: troupe_certificate_expiry_seconds - time() < 14 * 24 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The certificate of node {{ $labels.instance }} expires within two weeks. See its log.
      - alert: TroupeClockWrong
        expr: abs(troupe_clock_offset_seconds) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The clock of node {{ $labels.instance }} is over a second from the cluster's time. See /v1/clocks.
