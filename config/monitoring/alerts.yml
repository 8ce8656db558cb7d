# Prometheus alert rules. They expect the nodes to be scraped by a job called `troupe`.
# Every node reports the problems of the whole cluster in `troupe_problems`, so the first three rules fire once per cluster.
# Some problems come and go between scrapes, so those rules ask whether one was there for most of the time.
groups:
  - name: troupe
    rules:
      - alert: TroupeCriticalProblem
        expr: max by (job, kind, severity) (avg_over_time((troupe_problems{severity="critical"} > bool 0)[2m:15s])) > 0.5
        for: 1m
        annotations:
          summary: The cluster has a critical problem ({{ $labels.kind }}). `troupe ctl problems` names the next step.
      - alert: TroupeProblem
        expr: max by (job, kind, severity) (avg_over_time((troupe_problems{severity="warning"} > bool 0)[5m:15s])) > 0.5
        for: 2m
        annotations:
          summary: The cluster has a problem ({{ $labels.kind }}). `troupe ctl problems` names the next step.
      - alert: TroupeChecksFailing
        expr: min by (job) (troupe_problems_unchecked) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: No node can check the whole cluster for problems. `troupe ctl problems` says what is left out.
      - alert: TroupeNodeDown
        expr: up{job="troupe"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Node {{ $labels.instance }} does not respond.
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
      - alert: TroupeOverloaded
        expr: rate(troupe_http_admission_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} rejects requests because it is busy.
