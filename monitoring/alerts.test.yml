# Run with `promtool test rules monitoring/*.test.yml`. Each case lists all alerts that fire, so every series that it
# does not list is a case in which the rule stays silent.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a node that is down, but not one that restarts or is of another program
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="down"}', values: 1 0x30 }
      - { series: 'nodeseal_ready{job="prod", instance="down"}', values: 1 stale }
      - { series: 'up{job="prod", instance="back"}', values: 1 0 0 1x30 }
      - { series: 'up{job="web", instance="web"}', values: 0x30 }
    promql_expr_test:
      - expr: &firing count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodesealDown", instance="down"}', value: 1 }

  - name: a node that needs a restart, also just after it
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="dead"}', values: 1x30 }
      - { series: 'nodeseal_needs_restart{job="prod", instance="dead"}', values: 0 1 stale 0x30 }
      - { series: 'nodeseal_ready{job="prod", instance="dead"}', values: 1 0 stale 1x30 }
      - { series: 'nodeseal_needs_restart{job="prod", instance="good"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="NodesealNeedsRestart", instance="dead"}', value: 1 }
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a node that stays unready or crashes in a loop, but not an election or a removed node
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="locked"}', values: 1x30 }
      - { series: 'up{job="prod", instance="loop"}', values: 1 1 0 0 0 1 1 0 0 0 1 1 0 }
      - { series: 'up{job="prod", instance="election"}', values: 1x30 }
      - { series: 'up{job="prod", instance="dead"}', values: 1x30 }
      - { series: 'up{job="prod", instance="removed"}', values: 1x3 stale }
      - { series: 'nodeseal_ready{job="prod", instance="removed"}', values: 1 1 1 0 stale }
      - { series: 'nodeseal_ready{job="prod", instance="locked"}', values: 0x30 }
      - { series: 'nodeseal_ready{job="prod", instance="loop"}', values: 0 0 stale _ _ 0 0 stale _ _ 0 0 stale }
      - { series: 'nodeseal_ready{job="prod", instance="election"}', values: 1x8 0 0 1x10 }
      - { series: 'nodeseal_ready{job="prod", instance="dead"}', values: 0x30 }
      - { series: 'nodeseal_needs_restart{job="prod", instance="dead"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="NodesealNotReady", instance="locked"}', value: 1 }
          - { labels: '{alertname="NodesealNotReady", instance="loop"}', value: 1 }
          - { labels: '{alertname="NodesealNeedsRestart", instance="dead"}', value: 1 }

  - name: a ready leader that takes no write, until it does, but not a short pause, a deposed leader or a removed node
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="stuck"}', values: 1x10 }
      - { series: 'up{job="prod", instance="pause"}', values: 1x10 }
      - { series: 'up{job="prod", instance="deposed"}', values: 1x10 }
      - { series: 'nodeseal_ready{job="prod", instance="stuck"}', values: 1x10 }
      - { series: 'nodeseal_ready{job="prod", instance="pause"}', values: 1x10 }
      - { series: 'nodeseal_ready{job="prod", instance="removed"}', values: 1 stale }
      - { series: 'nodeseal_ready{job="prod", instance="deposed"}', values: 1 0 0 0 1x6 }
      - { series: 'nodeseal_problem{job="prod", instance="deposed", kind="writes_stuck"}', values: 0 1 1 1 0x6 }
      - { series: 'nodeseal_problem{job="prod", instance="stuck", kind="writes_stuck"}', values: 0 1 1 1 0x6 }
      - { series: 'nodeseal_problem{job="prod", instance="pause", kind="writes_stuck"}', values: 0 0 0 1 0x6 }
      - { series: 'nodeseal_problem{job="prod", instance="removed", kind="writes_stuck"}', values: 1 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="NodesealWritesStuck", instance="stuck"}', value: 1 }
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: autolock is off, also after a missed scrape
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="off"}', values: 1 1 0 0 1x5 }
      - { series: 'up{job="prod", instance="on"}', values: 1x10 }
      - { series: 'nodeseal_problem{job="prod", instance="off", kind="autolock_off"}', values: 1 1 stale _ 0x5 }
      - { series: 'nodeseal_problem{job="prod", instance="on", kind="autolock_off"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="NodesealAutolockOff", instance="off"}', value: 1 }
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: a file is missing, also after the restart that fails
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="erased"}', values: 1 1 0 0 1x5 }
      - { series: 'nodeseal_problem{job="prod", instance="erased", kind="file_missing"}', values: 1 1 stale _ 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="NodesealFileMissing", instance="erased"}', value: 1 }
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: another cluster keeps calling, but not one wrong order
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="called"}', values: 1x10 }
      - { series: 'up{job="prod", instance="once"}', values: 1x10 }
      - { series: 'nodeseal_problem{job="prod", instance="called", kind="foreign_requests"}', values: 1x4 0x5 }
      - { series: 'nodeseal_problem{job="prod", instance="once", kind="foreign_requests"}', values: 0 0 0 1 0x6 }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="NodesealForeignRequests", instance="called"}', value: 1 }
      - expr: *firing
        eval_time: 6m
        exp_samples: []

  - name: a provider that stays away, but not a short outage
    interval: 1m
    input_series:
      - { series: 'nodeseal_provider_can_unlock{job="prod", instance="gone", provider="kms"}', values: 0x30 }
      - { series: 'nodeseal_provider_can_unlock{job="prod", instance="back", provider="kms"}', values: 1x10 0x9 1x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodesealProviderCannotUnlock", instance="gone"}', value: 1 }

  - name: a task that keeps failing, but not one failed checkpoint
    interval: 1m
    input_series:
      - { series: 'nodeseal_problem{job="prod", instance="provider_outdated", kind="provider_outdated"}', values: 1x30 }
      - { series: 'nodeseal_problem{job="prod", instance="anchor_failed", kind="anchor_failed"}', values: 1x30 }
      - { series: 'nodeseal_problem{job="prod", instance="rotation_failed", kind="rotation_failed"}', values: 1x30 }
      - { series: 'nodeseal_problem{job="prod", instance="maintenance_failed", kind="maintenance_failed"}', values: 1x30 }
      - { series: 'nodeseal_problem{job="prod", instance="once", kind="anchor_failed"}', values: 0x9 1x15 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="NodesealTaskFailing", instance="provider_outdated"}', value: 1 }
          - { labels: '{alertname="NodesealTaskFailing", instance="anchor_failed"}', value: 1 }
          - { labels: '{alertname="NodesealTaskFailing", instance="rotation_failed"}', value: 1 }
          - { labels: '{alertname="NodesealTaskFailing", instance="maintenance_failed"}', value: 1 }

  - name: a leak until its last action, but not the maintenance
    interval: 1m
    input_series:
      - { series: 'nodeseal_pending_actions{job="prod", instance="leak"}', values: 3x10 1x10 0x10 }
      - { series: 'nodeseal_pending_actions{job="prod", instance="routine"}', values: 0x18 1 1 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodesealActionPending", instance="leak"}', value: 1 }
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: a DEK of 36 days, but not one of 31
    interval: 1m
    input_series:
      - { series: 'nodeseal_active_dek_created_timestamp_seconds{job="prod", instance="old"}', values: -3110400x30 }
      - { series: 'nodeseal_active_dek_created_timestamp_seconds{job="prod", instance="due"}', values: -2678400x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodesealDekTooOld", instance="old"}', value: 1 }

  - name: a re-sealing that stands still, but not a slow one
    interval: 1m
    input_series:
      - { series: 'nodeseal_retiring_deks{job="prod", instance="stuck"}', values: 1x60 }
      - { series: 'nodeseal_reseal_remaining_bytes{job="prod", instance="stuck"}', values: 9000x60 }
      - { series: 'nodeseal_retiring_deks{job="prod", instance="slow"}', values: 1x60 }
      - { series: 'nodeseal_reseal_remaining_bytes{job="prod", instance="slow"}', values: 9000-10x60 }
      - { series: 'nodeseal_retiring_deks{job="prod", instance="idle"}', values: 0x60 }
      - { series: 'nodeseal_reseal_remaining_bytes{job="prod", instance="idle"}', values: 0x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="NodesealResealingStuck", instance="stuck"}', value: 1 }

  - name: a node behind its cluster, also when the others have gone, but not another cluster
    interval: 1m
    input_series:
      - { series: 'nodeseal_lock_record_version{job="prod", instance="ahead"}', values: 4 5x10 stale }
      - { series: 'nodeseal_lock_record_version{job="prod", instance="behind"}', values: 4x30 }
      - { series: 'nodeseal_lock_record_version{job="test", instance="other"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="NodesealUnlockKeyBehind", instance="behind"}', value: 1 }

  - name: a cluster without its recovery key until it has one again, but not one that never had any
    interval: 1m
    input_series:
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="cluster"}', values: 1 1 0x40 1x10 }
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m2", scope="cluster"}', values: 1 1 1 0x60 }
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="node"}', values: 1x60 }
      - { series: 'nodeseal_recovery_keys{job="test", instance="never", scope="cluster"}', values: 0x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="NodesealRecoveryKeyRemoved"}', value: 1 }
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: a loss that only the managers remember, until the operator declines
    interval: 1m
    input_series:
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="cluster"}', values: 0x60 }
      - { series: 'nodeseal_problem{job="prod", instance="m1", kind="recovery_key_lost"}', values: 1x40 0x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="NodesealRecoveryKeyRemoved"}', value: 1 }
      - expr: *firing
        eval_time: 50m
        exp_samples: []

  - name: a removed node that still has the recovery key
    interval: 1m
    input_series:
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="cluster"}', values: 1 0x30 }
      - { series: 'nodeseal_lock_record_version{job="prod", instance="m1"}', values: 1 2x30 }
      - { series: 'nodeseal_recovery_keys{job="prod", instance="removed", scope="cluster"}', values: 1x30 }
      - { series: 'nodeseal_lock_record_version{job="prod", instance="removed"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="NodesealRecoveryKeyRemoved"}', value: 1 }
          - { labels: '{alertname="NodesealUnlockKeyBehind", instance="removed"}', value: 1 }

  - name: a node without its own recovery key, but not one that is down
    interval: 1m
    input_series:
      - { series: 'nodeseal_recovery_keys{job="prod", instance="lost", scope="node"}', values: 1 0x30 }
      - { series: 'nodeseal_recovery_keys{job="prod", instance="kept", scope="node"}', values: 1x30 }
      - { series: 'nodeseal_recovery_keys{job="test", instance="down", scope="node"}', values: 1 stale }
      - { series: 'nodeseal_recovery_keys{job="test", instance="never", scope="node"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="NodesealRecoveryKeyRemoved", instance="lost"}', value: 1 }

  - name: slow fsyncs, but not fast ones or none
    interval: 1m
    input_series:
      - { series: 'nodeseal_store_syncs_total{job="prod", instance="slow"}', values: 0+10x30 }
      - { series: 'nodeseal_store_syncs_total{job="prod", instance="fast"}', values: 0+1000x30 }
      - { series: 'nodeseal_store_syncs_total{job="prod", instance="idle"}', values: 5x30 }
      - { series: 'nodeseal_store_sync_seconds_total{job="prod", instance="slow"}', values: 0+2x30 }
      - { series: 'nodeseal_store_sync_seconds_total{job="prod", instance="fast"}', values: 0+2x30 }
      - { series: 'nodeseal_store_sync_seconds_total{job="prod", instance="idle"}', values: 5x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="NodesealDiskSlow", instance="slow"}', value: 1 }

  - name: new disk errors, those before the first scrape and a full disk, but not old ones
    interval: 1m
    input_series:
      - { series: 'nodeseal_store_errors_total{job="prod", instance="new", kind="io"}', values: 0x25 1x10 }
      - { series: 'nodeseal_store_errors_total{job="prod", instance="first", kind="corrupted"}', values: _x25 2x10 }
      - { series: 'nodeseal_problem{job="prod", instance="full", kind="disk_full"}', values: 1x40 }
      - { series: 'nodeseal_store_errors_total{job="prod", instance="old", kind="io"}', values: 3x40 }
      - { series: 'nodeseal_store_errors_total{job="prod", instance="good", kind="io"}', values: 0x40 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="NodesealDiskErrors", instance="new"}', value: 1 }
          - { labels: '{alertname="NodesealDiskErrors", instance="first"}', value: 1 }
          - { labels: '{alertname="NodesealDiskErrors", instance="full"}', value: 1 }

  - name: a file that healed before the first scrape
    interval: 1m
    input_series:
      - { series: 'nodeseal_healed_files_total{job="prod", instance="healed"}', values: 1x10 }
      - { series: 'nodeseal_healed_files_total{job="prod", instance="good"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="NodesealFileHealed", instance="healed"}', value: 1 }

  - name: memory that is swappable or ordinary, but not locked
    interval: 1m
    input_series:
      - { series: 'nodeseal_secret_memory_bytes{job="prod", instance="swappable", protection="swappable"}', values: 4096x30 }
      - { series: 'nodeseal_secret_memory_bytes{job="prod", instance="ordinary", protection="ordinary"}', values: 4096x30 }
      - { series: 'nodeseal_secret_memory_bytes{job="prod", instance="locked", protection="locked"}', values: 4096x30 }
      - { series: 'nodeseal_secret_memory_bytes{job="prod", instance="locked", protection="swappable"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="NodesealMemoryNotLocked", instance="swappable"}', value: 1 }
          - { labels: '{alertname="NodesealMemoryNotLocked", instance="ordinary"}', value: 1 }

  - name: a member or a cluster that leaves the targets, but not a removed member
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="m1"}', values: 1x30 }
      - { series: 'nodeseal_raft_members{job="prod", instance="m1"}', values: 2x30 }
      - { series: 'up{job="prod", instance="m2"}', values: 1x5 stale }
      - { series: 'nodeseal_raft_members{job="prod", instance="m2"}', values: 2x5 stale }
      - { series: 'up{job="prod", instance="new"}', values: 1x30 }
      - { series: 'nodeseal_raft_members{job="prod", instance="new"}', values: 0x30 }
      - { series: 'up{job="shrunk", instance="m1"}', values: 1x30 }
      - { series: 'nodeseal_raft_members{job="shrunk", instance="m1"}', values: 2x5 1x25 }
      - { series: 'up{job="shrunk", instance="m2"}', values: 1x5 stale }
      - { series: 'nodeseal_raft_members{job="shrunk", instance="m2"}', values: 2x5 stale }
      - { series: 'up{job="gone", instance="m1"}', values: 1x5 stale }
      - { series: 'nodeseal_ready{job="gone", instance="m1"}', values: 1x5 stale }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="NodesealMemberMissing", job="prod"}', value: 1 }
          - { labels: '{alertname="NodesealClusterMissing", job="gone"}', value: 1 }
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="NodesealMemberMissing", job="prod"}', value: 1 }
          - { labels: '{alertname="NodesealClusterMissing", job="gone"}', value: 1 }

  - name: a labeled node that has never answered
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="never", nodeseal="true"}', values: 0x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="NodesealDown", instance="never"}', value: 1 }

  - name: a node that crashes between scrapes, or misses many, but not one restart
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="loop"}', values: 1x30 }
      - { series: 'nodeseal_start_timestamp_seconds{job="prod", instance="loop"}', values: 0x4 300x4 600x4 900x4 1200x4 }
      - { series: 'up{job="prod", instance="flaky"}', values: 1x3 0 1x3 0 1x3 0 1x3 0 1x3 0 }
      - { series: 'nodeseal_ready{job="prod", instance="flaky"}', values: 1x3 stale 1x3 stale 1x3 stale 1x3 stale 1x3 stale }
      - { series: 'up{job="prod", instance="once"}', values: 1x4 0 1x20 }
      - { series: 'nodeseal_start_timestamp_seconds{job="prod", instance="once"}', values: 0x4 stale 300x20 }
    promql_expr_test:
      - expr: *firing
        eval_time: 24m
        exp_samples:
          - { labels: '{alertname="NodesealCrashLoop", instance="loop"}', value: 1 }
          - { labels: '{alertname="NodesealScrapesFailing", instance="flaky"}', value: 1 }

  - name: a node that is ready in one scrape of four
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="m1"}', values: 1x30 }
      - { series: 'nodeseal_ready{job="prod", instance="m1"}', values: 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 }
    promql_expr_test:
      - expr: *firing
        eval_time: 23m
        exp_samples:
          - { labels: '{alertname="NodesealNotReady", instance="m1"}', value: 1 }

  - name: lasting problems although one scrape in twelve fails, also at that scrape
    interval: 1m
    input_series:
      - { series: 'up{job="prod", instance="m1"}', values: 1x10 0 1x10 0 1x10 0 1x10 }
      - { series: 'nodeseal_leak_unfinished{job="prod", instance="removed"}', values: 1x30 stale }
      - { series: 'nodeseal_leak_unfinished{job="prod", instance="m1"}', values: 1x10 stale 1x10 stale 1x10 stale 1x10 stale }
      - { series: 'nodeseal_pending_actions{job="prod", instance="m1"}', values: 2x10 stale 2x10 stale 2x10 stale 2x10 stale }
      - { series: 'nodeseal_provider_can_unlock{job="prod", instance="m1", provider="kms"}', values: 0x10 stale 0x10 stale 0x10 stale 0x10 stale }
      - { series: 'nodeseal_problem{job="prod", instance="m1", kind="anchor_failed"}', values: 1x10 stale 1x10 stale 1x10 stale 1x10 stale }
      - { series: 'nodeseal_active_dek_created_timestamp_seconds{job="prod", instance="m1"}', values: -3110400x10 stale -3110400x10 stale -3110400x10 stale -3110400x10 stale }
      - { series: 'nodeseal_retiring_deks{job="prod", instance="m1"}', values: 1x10 stale 1x10 stale 1x10 stale 1x10 stale }
      - { series: 'nodeseal_reseal_remaining_bytes{job="prod", instance="m1"}', values: 9000x10 stale 9000x10 stale 9000x10 stale 9000x10 stale }
      - { series: 'nodeseal_lock_record_version{job="prod", instance="m1"}', values: 1x10 stale 1x10 stale 1x10 stale 1x10 stale }
      - { series: 'nodeseal_lock_record_version{job="prod", instance="m2"}', values: 2x10 stale 2x10 stale 2x10 stale 2x10 stale }
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="node"}', values: 1 0x9 stale 0x10 stale 0x10 stale 0x10 stale }
      - { series: 'nodeseal_problem{job="prod", instance="m1", kind="disk_full"}', values: 1x10 stale 1x10 stale 1x10 stale 1x10 stale }
      - { series: 'nodeseal_secret_memory_bytes{job="prod", instance="m1", protection="ordinary"}', values: 4096x10 stale 4096x10 stale 4096x10 stale 4096x10 stale }
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="NodesealLeakUnfinished", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealActionPending", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealProviderCannotUnlock", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealTaskFailing", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealDekTooOld", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealResealingStuck", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealUnlockKeyBehind", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealRecoveryKeyRemoved", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealDiskErrors", instance="m1"}', value: 1 }
          - { labels: '{alertname="NodesealMemoryNotLocked", instance="m1"}', value: 1 }
