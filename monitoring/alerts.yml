# Prometheus alert rules. Most follow the conditions of `lockstep status`, so that both always agree.
groups:
  - name: lockstep
    rules:
      - alert: LockstepExporterDown
        expr: up{job="lockstep"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Check the server and `systemctl status lockstep-metrics`."

      - alert: LockstepSplitBrain
        expr: lockstep_condition{code=~"mirror-split-brain|volume-split-brain"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} on {{ $labels.instance }}: {{ $labels.code }}"
          description: "Run `lockstep status` there for the reason and the next step."

      - alert: LockstepCritical
        expr: lockstep_condition{code!~"mirror-split-brain|volume-split-brain", severity="critical"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} on {{ $labels.instance }}: {{ $labels.code }}"
          description: "Run `lockstep status` there for the reason and the next step."

      - alert: LockstepDegraded
        expr: lockstep_condition{code!~"mirror-syncing|volume-heal-pending", severity="warning"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} on {{ $labels.instance }}: {{ $labels.code }}"
          description: "Run `lockstep status` there for the reason and the next step."

      - alert: LockstepStateUnknown
        expr: lockstep_condition{severity="unknown"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} on {{ $labels.instance }}: {{ $labels.code }}"
          description: "The exporter cannot determine the state. See `lockstep status --explain {{ $labels.code }}`."

      - alert: LockstepProgressStalled
        expr: changes(lockstep_progress_ratio[10m]) == 0 and lockstep_progress_ratio
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.activity }} of {{ $labels.name }} on {{ $labels.instance }} is not advancing"
          description: "Run `lockstep status` there for the reason and the next step."

      - alert: LockstepHealStalled
        expr: |
          lockstep_brick_pending_heals > 0
          and lockstep_brick_pending_heals >= lockstep_brick_pending_heals offset 15m
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Pending heals on {{ $labels.brick }} are not decreasing"
          description: "Run `gluster volume heal {{ $labels.volume }} info`."

      - alert: LockstepNodeFenced
        expr: increase(lockstep_cluster_fenced_nodes_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has fenced a node"
          description: "Run `journalctl -t lockstep-cluster` there to see which."

      - alert: LockstepDaemonRestarting
        expr: changes(lockstep_daemon_start_time_seconds[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.daemon }} on {{ $labels.instance }} keeps restarting"
          description: "Read its log; `lockstep bundle` collects it for a bug report."

      - alert: LockstepBrickFillingUp
        expr: |
          lockstep_brick_free_bytes / lockstep_brick_size_bytes < 0.2
          and predict_linear(lockstep_brick_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.brick }} will be full within a day"
          description: "Delete files, or add bricks and rebalance."

      - alert: LockstepFilesystemFillingUp
        expr: |
          lockstep_filesystem_free_bytes / lockstep_filesystem_size_bytes < 0.2
          and predict_linear(lockstep_filesystem_free_bytes[6h], 24 * 3600) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.filesystem }} on {{ $labels.instance }} will be full within a day"
          description: "Delete files, or enlarge the device and run `gfs2_grow`."
