# promtool test rules alerts.test.yml
# Each alert is silent at first, then fires for the first series only.
rule_files:
  - alerts.yml

tests:
  - interval: 1m
    input_series:
      - series: up{job="lockstep", instance="a"}
        values: 1 0x9
      - series: up{job="other", instance="a"}
        values: 0x9
    alert_rule_test:
      - {alertname: LockstepExporterDown, eval_time: 2m, exp_alerts: []}
      - alertname: LockstepExporterDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: "lockstep", instance: "a", severity: "critical"}
            exp_annotations:
              summary: "a cannot be scraped"
              description: "Check the server and `systemctl status lockstep-metrics`."

  - interval: 1m
    input_series:
      - series: lockstep_condition{code="mirror-split-brain", kind="mirror", name="r0/0", severity="critical", instance="a"}
        values: _ 1x9
    alert_rule_test:
      - {alertname: LockstepSplitBrain, eval_time: 0m, exp_alerts: []}
      - alertname: LockstepSplitBrain
        eval_time: 1m
        exp_alerts:
          - exp_labels: {code: "mirror-split-brain", kind: "mirror", name: "r0/0", severity: "critical", instance: "a"}
            exp_annotations:
              summary: "mirror r0/0 on a: mirror-split-brain"
              description: "Run `lockstep status` there for the reason and the next step."

  - interval: 1m
    input_series:
      - series: lockstep_condition{code="cluster-no-quorum", kind="cluster", name="web", severity="critical", instance="a"}
        values: 1x9
      - series: lockstep_condition{code="mirror-split-brain", kind="mirror", name="r0/0", severity="critical", instance="a"}
        values: 1x9
    alert_rule_test:
      - {alertname: LockstepCritical, eval_time: 0m, exp_alerts: []}
      - alertname: LockstepCritical
        eval_time: 1m
        exp_alerts:
          - exp_labels: {code: "cluster-no-quorum", kind: "cluster", name: "web", severity: "critical", instance: "a"}
            exp_annotations:
              summary: "cluster web on a: cluster-no-quorum"
              description: "Run `lockstep status` there for the reason and the next step."

  - interval: 1m
    input_series:
      - series: lockstep_condition{code="mirror-disconnected", kind="mirror", name="r0/0", severity="warning", instance="a"}
        values: 1x9
      - series: lockstep_condition{code="mirror-syncing", kind="mirror", name="r1/0", severity="warning", instance="a"}
        values: 1x9
    alert_rule_test:
      - {alertname: LockstepDegraded, eval_time: 4m, exp_alerts: []}
      - alertname: LockstepDegraded
        eval_time: 5m
        exp_alerts:
          - exp_labels: {code: "mirror-disconnected", kind: "mirror", name: "r0/0", severity: "warning", instance: "a"}
            exp_annotations:
              summary: "mirror r0/0 on a: mirror-disconnected"
              description: "Run `lockstep status` there for the reason and the next step."

  - interval: 1m
    input_series:
      - series: lockstep_condition{code="not-permitted", kind="daemon", name="drbd", severity="unknown", instance="a"}
        values: 1x20
    alert_rule_test:
      - {alertname: LockstepStateUnknown, eval_time: 14m, exp_alerts: []}
      - alertname: LockstepStateUnknown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {code: "not-permitted", kind: "daemon", name: "drbd", severity: "warning", instance: "a"}
            exp_annotations:
              summary: "daemon drbd on a: not-permitted"
              description: "The exporter cannot determine the state. See `lockstep status --explain not-permitted`."

  - interval: 1m
    input_series:
      - series: lockstep_progress_ratio{activity="resync", name="r0/0", instance="a"}
        values: 0.5x20
      - series: lockstep_progress_ratio{activity="resync", name="r1/0", instance="a"}
        values: 0+0.01x20
    alert_rule_test:
      - {alertname: LockstepProgressStalled, eval_time: 14m, exp_alerts: []}
      - alertname: LockstepProgressStalled
        eval_time: 15m
        exp_alerts:
          - exp_labels: {activity: "resync", name: "r0/0", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "The resync of r0/0 on a is not advancing"
              description: "Run `lockstep status` there for the reason and the next step."

  - interval: 1m
    input_series:
      - series: lockstep_brick_pending_heals{brick="a:/stuck", volume="www", instance="a"}
        values: 7x40
      - series: lockstep_brick_pending_heals{brick="a:/healing", volume="www", instance="a"}
        values: 90-1x40
      - series: lockstep_brick_pending_heals{brick="a:/clean", volume="www", instance="a"}
        values: 0x40
    alert_rule_test:
      - {alertname: LockstepHealStalled, eval_time: 29m, exp_alerts: []}
      - alertname: LockstepHealStalled
        eval_time: 30m
        exp_alerts:
          - exp_labels: {brick: "a:/stuck", volume: "www", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "Pending heals on a:/stuck are not decreasing"
              description: "Run `gluster volume heal www info`."

  - interval: 1m
    input_series:
      - series: lockstep_cluster_fenced_nodes_total{instance="a"}
        values: 1x5 2x5
    alert_rule_test:
      - {alertname: LockstepNodeFenced, eval_time: 5m, exp_alerts: []}
      - alertname: LockstepNodeFenced
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: "a", severity: "warning"}
            exp_annotations:
              summary: "a has fenced a node"
              description: "Run `journalctl -t lockstep-cluster` there to see which."

  - interval: 1m
    input_series:
      - series: lockstep_daemon_start_time_seconds{daemon="drbd", instance="a"}
        values: 0+60x5
    alert_rule_test:
      - {alertname: LockstepDaemonRestarting, eval_time: 2m, exp_alerts: []}
      - alertname: LockstepDaemonRestarting
        eval_time: 3m
        exp_alerts:
          - exp_labels: {daemon: "drbd", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "drbd on a keeps restarting"
              description: "Read its log; `lockstep bundle` collects it for a bug report."

  - interval: 1m
    input_series:
      - series: lockstep_brick_free_bytes{brick="/filling", instance="a"}
        values: 190-1x90
      - series: lockstep_brick_size_bytes{brick="/filling", instance="a"}
        values: 1000x90
      - series: lockstep_brick_free_bytes{brick="/steady", instance="a"}
        values: 150x90
      - series: lockstep_brick_size_bytes{brick="/steady", instance="a"}
        values: 1000x90
    alert_rule_test:
      - {alertname: LockstepBrickFillingUp, eval_time: 59m, exp_alerts: []}
      - alertname: LockstepBrickFillingUp
        eval_time: 62m
        exp_alerts:
          - exp_labels: {brick: "/filling", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "/filling will be full within a day"
              description: "Delete files, or add bricks and rebalance."

  - interval: 1m
    input_series:
      - series: lockstep_filesystem_free_bytes{filesystem="/filling", instance="a"}
        values: 190-1x90
      - series: lockstep_filesystem_size_bytes{filesystem="/filling", instance="a"}
        values: 1000x90
      - series: lockstep_filesystem_free_bytes{filesystem="/steady", instance="a"}
        values: 150x90
      - series: lockstep_filesystem_size_bytes{filesystem="/steady", instance="a"}
        values: 1000x90
    alert_rule_test:
      - {alertname: LockstepFilesystemFillingUp, eval_time: 59m, exp_alerts: []}
      - alertname: LockstepFilesystemFillingUp
        eval_time: 62m
        exp_alerts:
          - exp_labels: {filesystem: "/filling", instance: "a", severity: "warning"}
            exp_annotations:
              summary: "/filling on a will be full within a day"
              description: "Delete files, or enlarge the device and run `gfs2_grow`."
