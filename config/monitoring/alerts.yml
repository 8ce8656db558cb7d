# Prometheus alert rules. They expect the nodes to be scraped by a job called `troupe`.
# Every node reports the problems of the whole cluster in `troupe_problems`, so the rules that read it fire once per cluster.
# Some problems come and go between scrapes, so those rules ask whether one was there for most of the time.
groups:
  - name: troupe
    rules:
      # These two cover the problems that have no rule of their own.
      - alert: TroupeCriticalProblem
        expr: max by (job, kind, severity) (avg_over_time((troupe_problems{severity="critical",kind!~"requests_failing|replicas_halted"} > bool 0)[2m:15s])) > 0.5
        for: 1m
        annotations:
          summary: The cluster has a critical problem ({{ $labels.kind }}). `troupe ctl problems` names the next step.
      - alert: TroupeProblem
        expr: max by (job, kind, severity) (avg_over_time((troupe_problems{severity="warning",kind!~"low_space|slow_disk|actor_crashed|gc_stalled|certificate_expiring|wrong_clock"} > bool 0)[5m:15s])) > 0.5
        for: 2m
        annotations:
          summary: The cluster has a problem ({{ $labels.kind }}). `troupe ctl problems` names the next step.
      - alert: TroupeRequestsFailing
        expr: max by (job) (avg_over_time((troupe_problems{kind="requests_failing"} > bool 0)[5m:15s])) > 0.5
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: At least 1% of the data requests fail. `troupe ctl problems` names the next step.
      # These three also read each Store's own figures, because the list gets those from the Placement Driver, which may be down.
      - alert: TroupeReplicasHalted
        expr: max by (job) (avg_over_time((troupe_problems{kind="replicas_halted"} > bool 0)[2m:15s])) > 0.5 or max by (job) (troupe_replicas_halted) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: A Store has replicas that are halted or quarantined. `troupe ctl problems` names the next step.
      - alert: TroupeLowDiskSpace
        expr: max by (job) (avg_over_time((troupe_problems{kind=~"low_space|disk_full"} > bool 0)[5m:15s])) > 0.5 or min by (job) (troupe_store_available_bytes / troupe_store_capacity_bytes) < 0.2 and on (job) max by (job) (max_over_time(troupe_problems{kind="pd_down"}[5m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The disk of a Store is nearly full. `troupe ctl problems` names the next step.
      - alert: TroupeSlowDisk
        expr: max by (job) (avg_over_time((troupe_problems{kind="slow_disk"} > bool 0)[5m:15s])) > 0.5 or max by (job) (histogram_quantile(0.99, rate(troupe_raft_log_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A Store's disk is much slower than its peers', or its syncs take over 100 ms. See `troupe ctl problems` and the overview.
      - alert: TroupeSickStore
        expr: max by (job) (avg_over_time((troupe_problems{kind="sick_store"} > bool 0)[5m:15s])) > 0.5
        labels: { severity: warning }
        annotations:
          summary: A Store is short of CPU, answers late or keeps going away. See `troupe ctl problems`.
      - alert: TroupeActorCrashed
        expr: max by (job) (avg_over_time((troupe_problems{kind="actor_crashed"} > bool 0)[2m:15s])) > 0.5
        labels: { severity: warning }
        annotations:
          summary: An actor has crashed. `troupe ctl problems` names the next step.
      - alert: TroupeGarbageCollectionStuck
        expr: max by (job) (avg_over_time((troupe_problems{kind="gc_stalled"} > bool 0)[5m:15s])) > 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Garbage collection has stalled. `troupe ctl problems` names the next step.
      - alert: TroupeCertificateExpiring
        expr: max by (job) (avg_over_time((troupe_problems{kind="certificate_expiring"} > bool 0)[5m:15s])) > 0.5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The certificate of a node expires soon. `troupe ctl problems` names the next step.
      - alert: TroupeClockWrong
        expr: max by (job) (avg_over_time((troupe_problems{kind="wrong_clock"} > bool 0)[2m:15s])) > 0.5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The clock of a node is over a second from the cluster's time. `troupe ctl problems` names the next step.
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
      - alert: TroupeKeysUnavailable
        expr: troupe_encryption_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Store {{ $labels.store }} cannot check or rotate its encryption keys, and may not start again.
      - alert: TroupeOverloaded
        expr: rate(troupe_http_admission_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} rejects requests because it is busy.
