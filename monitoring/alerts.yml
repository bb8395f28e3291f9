# Prometheus's alert rules for the metrics of `NodeDir::health`. They expect one job for each cluster.
# docs/book/src/operate/runbook.md says what to do about each alert.
#
# A failed scrape ends a series, and would restart each `for`. So the rules read the last value within ten minutes.
groups:
  - name: nodeseal
    rules:
      - alert: NodesealDown
        # The label finds a job that has never answered, and the alert's own series one that has not for a week.
        expr: |
          up == 0 and on (job) (
            present_over_time(nodeseal_ready[7d])
            or up{nodeseal="true"}
            or present_over_time(ALERTS{alertname="NodesealDown", alertstate="firing"}[1d])
          )
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: NodesealMemberMissing
        # The smallest count is that of a node which has seen the latest removal. A new node has none yet.
        expr: |
          min by (job) (last_over_time(nodeseal_raft_members[10m]) > 0)
          > count by (job) (up unless on (job, instance) last_over_time(nodeseal_raft_members[10m]) == 0)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has more members than targets."

      - alert: NodesealClusterMissing
        expr: count by (job) (present_over_time(nodeseal_ready[7d])) unless on (job) up
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no targets any more."

      - alert: NodesealCrashLoop
        expr: changes(nodeseal_start_timestamp_seconds[30m]) >= 3
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has started three times in half an hour."

      - alert: NodesealScrapesFailing
        expr: changes(up[30m]) >= 8 and on (job) present_over_time(nodeseal_ready[7d])
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} often does not answer."

      - alert: NodesealNeedsRestart
        # The window outlasts the restart, so that a crash loop shows.
        expr: max_over_time(nodeseal_needs_restart[10m]) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} needs a restart, or has just needed one."

      - alert: NodesealNotReady
        # The windows bridge the gaps of a crash loop, and `up` leaves out a node that is no longer a target.
        expr: |
          (
            last_over_time(nodeseal_ready[10m]) == 0
            or avg_over_time(nodeseal_ready[15m]) <= 0.5 and changes(nodeseal_ready[15m]) >= 3
          )
          and on (job, instance) up
          unless last_over_time(nodeseal_needs_restart[10m]) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is locked, is held up, is behind or has no leader."

      - alert: NodesealWritesStuck
        # The node has already waited for 30 seconds. One that is not ready may have been replaced as the leader.
        expr: |
          last_over_time(nodeseal_problem{kind="writes_stuck"}[10m]) == 1
          and on (job, instance) last_over_time(nodeseal_ready[10m]) == 1
          and on (job, instance) up
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} leads, but its cluster takes no write."

      - alert: NodesealAutolockOff
        expr: last_over_time(nodeseal_problem{kind="autolock_off"}[1h]) == 1 and on (job, instance) up
        labels: { severity: critical }
        annotations:
          summary: "The next start of {{ $labels.instance }} will refuse its key file."

      - alert: NodesealFileMissing
        expr: last_over_time(nodeseal_problem{kind="file_missing"}[1h]) == 1 and on (job, instance) up
        labels: { severity: critical }
        annotations:
          summary: "The next start of {{ $labels.instance }} will fail, because a file is missing."

      - alert: NodesealForeignRequests
        expr: last_over_time(nodeseal_problem{kind="foreign_requests"}[10m]) == 1 and on (job, instance) up
        # An order with a wrong address causes a few of them.
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Another cluster keeps calling {{ $labels.instance }}."

      - alert: NodesealLeakUnfinished
        expr: last_over_time(nodeseal_leak_unfinished[10m]) == 1 and on (job, instance) up
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} or its cluster still uses a key that has leaked."

      - alert: NodesealProviderCannotUnlock
        expr: last_over_time(nodeseal_provider_can_unlock[10m]) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The provider {{ $labels.provider }} would not unlock {{ $labels.instance }}."

      - alert: NodesealTaskFailing
        expr: last_over_time(nodeseal_problem{kind=~"provider_outdated|anchor_failed|rotation_failed|old_row_key|rows_unopened|maintenance_failed"}[10m]) == 1
        # The anchor's second attempt comes after 15 minutes.
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.kind }}."

      - alert: NodesealActionPending
        expr: last_over_time(nodeseal_pending_actions[10m]) > 0
        # The maintenance ends some actions by itself.
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The keys of {{ $labels.instance }} need an operator."

      - alert: NodesealDekTooOld
        # A `NodeDir` rotates after 30 days. If you have set another age, change this limit.
        expr: time() - last_over_time(nodeseal_active_dek_created_timestamp_seconds[10m]) > 35 * 24 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The data encryption key of {{ $labels.instance }} is overdue for rotation."

      - alert: NodesealResealingStuck
        expr: last_over_time(nodeseal_retiring_deks[10m]) > 0 and changes(nodeseal_reseal_remaining_bytes[15m]) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} makes no progress in dropping an old data encryption key."

      - alert: NodesealUnlockKeyBehind
        expr: |
          last_over_time(nodeseal_lock_record_version[10m])
          < on (job) group_left () max by (job) (last_over_time(nodeseal_lock_record_version[1h]))
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not followed the cluster's latest key change."

      - alert: NodesealRecoveryKeyRemoved
        # A node that is behind does not count.
        # The alert's own series keeps it firing after the last sample of the recovery key has left the window.
        # A manager knows whether there was one, and whether the operator has declined a new one.
        expr: |
          (
            max by (job, scope) (
              last_over_time(nodeseal_recovery_keys{scope="cluster"}[10m]) unless on (job, instance)
              last_over_time(nodeseal_lock_record_version[10m])
              < on (job) group_left () max by (job) (last_over_time(nodeseal_lock_record_version[10m]))
            ) == 0
            or last_over_time(nodeseal_recovery_keys{scope="node"}[10m]) == 0
          )
          and on (job, instance, scope) (
            max by (job, scope) (max_over_time(nodeseal_recovery_keys{scope="cluster"}[7d])) > 0
            or max_over_time(nodeseal_recovery_keys{scope="node"}[7d]) > 0
            or present_over_time(ALERTS{alertname="NodesealRecoveryKeyRemoved"}[7d])
            or label_replace(max by (job) (last_over_time(nodeseal_problem{kind="recovery_key_lost"}[10m])) == 1, "scope", "cluster", "", "")
          )
          unless label_replace(max by (job) (last_over_time(nodeseal_problem{kind="recovery_key_lost"}[10m])) == 0, "scope", "cluster", "", "")
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.instance $labels.job }} had a recovery key, and has none now."

      - alert: NodesealDiskSlow
        expr: rate(nodeseal_store_sync_seconds_total[5m]) / rate(nodeseal_store_syncs_total[5m]) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The average fsync of {{ $labels.instance }} takes more than 100 ms."

      - alert: NodesealDiskErrors
        # `increase` misses an error before the first scrape.
        expr: |
          increase(nodeseal_store_errors_total[15m]) > 0
          or (last_over_time(nodeseal_store_errors_total[10m]) > 0 unless last_over_time(nodeseal_store_errors_total[1h] offset 15m))
          or last_over_time(nodeseal_problem{kind="disk_full"}[10m]) == 1
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full or failing."

      - alert: NodesealFileHealed
        # Most files heal before the first scrape, which `increase` would miss.
        expr: max_over_time(nodeseal_healed_files_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has replaced a damaged file with its other copy."

      - alert: NodesealMemoryNotLocked
        expr: sum without (protection) (last_over_time(nodeseal_secret_memory_bytes{protection!="locked"}[10m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} holds keys or secrets in memory that can be swapped out."
