# The cases that take more than a week, with fewer evaluations than in `alerts.test.yml`.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  - name: a removed recovery key is not forgotten after a week
    interval: 1h
    input_series:
      - { series: 'nodeseal_recovery_keys{job="prod", instance="m1", scope="cluster"}', values: 1 0x500 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20d
        exp_samples:
          - { labels: '{alertname="NodesealRecoveryKeyRemoved"}', value: 1 }

  - name: nor is a cluster that is down
    interval: 1h
    input_series:
      - { series: 'up{job="prod", instance="m1"}', values: 1 0x500 }
      - { series: 'nodeseal_ready{job="prod", instance="m1"}', values: 1 stale }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20d
        exp_samples:
          - { labels: '{alertname="NodesealDown"}', value: 1 }
