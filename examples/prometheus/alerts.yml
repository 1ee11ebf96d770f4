# Prometheus alert rules for pawl. docs/monitoring.md shows the set-up.
groups:
  - name: pawl
    rules:
      # A store that hangs can make the scrape of the dashboard time out. A store that replies
      # but refuses locks is not up either. It fails a check, so the next alert reports it.
      - alert: PawlStoreUnreachable
        expr: |
          (pawl_store_up == 0 unless on (job, instance) pawl_store_check_failed)
            or (up == 0 and last_over_time(pawl_store_up[1h]))
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The dashboard {{ $labels.instance }} cannot reach a primary, cannot log in, or does not reply.
          runbook: docs/troubleshooting.md#the-store-has-an-incident

      # The excluded checks report risky settings, with which the store still grants locks, or a
      # permission that the dashboard's user lacks. The part after "or" bridges failed scans. If only
      # some scans fail, this alert and the previous one would otherwise keep resetting each other.
      - alert: PawlStoreCheckFailed
        expr: |
          (pawl_store_check_failed
            or last_over_time(pawl_store_check_failed[2m]) and on (job, instance) (up == 0 or pawl_store_up == 0))
          unless last_over_time(pawl_store_check_failed{
            check=~"aof|appendfsync|eviction|publication|permission|PAWL_ENOPERM"}[2m])
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The store fails the check "{{ $labels.check }}", and may refuse locks.
          runbook: docs/troubleshooting.md#the-store-refuses-writes

      - alert: PawlDashboardDenied
        expr: |
          pawl_store_scan_denied == 1
            or on (job, instance) pawl_store_check_failed{check=~"permission|PAWL_ENOPERM"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: The dashboard {{ $labels.instance }} lacks a permission, which its log names.
          runbook: docs/troubleshooting.md#the-configuration-is-wrong

      # The part after "and" ignores a single error, as in a restart of the store under little load.
      - alert: PawlStoreErrors
        expr: |
          sum by (job, instance) (rate(pawl_lock_wait_failures_total{error_type="store"}[5m]))
            > 0.05 * sum by (job, instance) (rate(pawl_lock_wait_duration_seconds_count[5m]))
          and sum by (job, instance) (increase(pawl_lock_wait_failures_total{error_type="store"}[5m])) >= 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the store, or the store refuses its locks."
          runbook: docs/troubleshooting.md#the-store-has-an-incident

      # increase() misses an event before a process's first scrape. The part after "or" finds it.
      - alert: PawlLockLost
        expr: |
          increase(pawl_lock_lost_total{pawl_loss_reason=~"taken|expired|unreachable|revoked|fenced"}[5m]) > 0
            or (pawl_lock_lost_total{pawl_loss_reason=~"taken|expired|unreachable|revoked|fenced"} > 0
              unless last_over_time(pawl_lock_lost_total[1h] offset 5m))
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lost a lock ({{ $labels.pawl_loss_reason }})."
          runbook: docs/troubleshooting.md#a-lock-was-lost

      - alert: PawlMaxHoldReached
        expr: |
          increase(pawl_lock_lost_total{pawl_loss_reason="max_hold"}[5m]) > 0
            or (pawl_lock_lost_total{pawl_loss_reason="max_hold"} > 0
              unless last_over_time(pawl_lock_lost_total[1h] offset 5m))
        labels: { severity: warning }
        annotations:
          summary: Work on {{ $labels.instance }} reached its maximum hold time.
          runbook: docs/troubleshooting.md#a-lock-was-lost

      - alert: PawlLongHold
        expr: pawl_lock_long_holds > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has held a lock for over 3 minutes, and others want it."
          runbook: docs/troubleshooting.md#a-lock-is-stuck

      # "for" is longer than the range, so that one burst of duplicate requests does not fire.
      - alert: PawlManyTimeouts
        expr: |
          sum by (job) (rate(pawl_lock_wait_failures_total{error_type="timeout"}[3m]))
            > 0.1 * sum by (job) (rate(pawl_lock_wait_duration_seconds_count[3m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Over 10% of the acquires of {{ $labels.job }} time out.
          runbook: docs/troubleshooting.md#acquiring-is-slow-or-fails

      - alert: PawlJobFailed
        expr: |
          increase(pawl_job_failures_total[5m]) > 0
            or (pawl_job_failures_total > 0 unless last_over_time(pawl_job_failures_total[1h] offset 5m))
        labels: { severity: warning }
        annotations:
          summary: The job {{ $labels.pawl_job_type }} failed on {{ $labels.instance }}.
          runbook: docs/troubleshooting.md#a-scheduled-job-failed-or-is-overdue

      # The part after "or" applies while no instance is running.
      - alert: PawlJobOverdue
        expr: |
          time() - (max by (job, pawl_job_type) (pawl_job_due_timestamp_seconds)
            or max by (job, pawl_job_type) (last_over_time(pawl_job_due_timestamp_seconds[1h]))) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: No instance has started the job {{ $labels.pawl_job_type }} since it was due.
          runbook: docs/troubleshooting.md#a-scheduled-job-failed-or-is-overdue
