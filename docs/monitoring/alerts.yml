# Alerting rules for Prometheus. Load them with `rule_files: [alerts.yml]`. Each `action` says what to check first.
groups:
  - name: tasksprint
    rules:
      - alert: TaskSprintDoesNotAnswer
        expr: tasksprint_up == 0 or absent(tasksprint_up)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster does not answer the dashboard.
          action: Check that the dashboard and a majority of the coordinators are running.
      - alert: TaskSprintNobodyLeads
        expr: tasksprint_has_leader == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so jobs cannot make progress.
          action: Start the coordinators that are down, or check their logs.
      - alert: TaskSprintCoordinatorMissing
        expr: tasksprint_coordinators < tasksprint_coordinators_known
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A coordinator does not answer. The cluster tolerates fewer further failures.
          action: "Find it with `tasksprint members`, and restart or replace it."
      - alert: TaskSprintCoordinatorBehind
        expr: tasksprint_coordinator_behind > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The coordinator at {{ $labels.address }} is {{ $value }} log entries behind."
          action: Check its disk, its CPU load and its connection to the leader.
      - alert: TaskSprintManyElections
        expr: changes(tasksprint_ballot[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader changes frequently.
          action: Check the coordinators' logs for the reason. A slow disk is a common cause.
      - alert: TaskSprintNoMachines
        expr: tasksprint_tasks_unfinished > 0 and tasksprint_slots == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Tasks are waiting, but no client with slots is alive.
          action: "Start `tasksprint client` on a machine. With an autoscaler, `tasksprint status` says why there is none."
      - alert: TaskSprintAllocationsWait
        expr: tasksprint_autoscaler_shortage == 1 and on (instance) tasksprint_allocations_live == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The autoscaler has had no machine for 15 minutes: {{ $labels.why }}"
          action: "Check with `squeue --start` whether the request can be met, and change it with `tasksprint up slurm`."
      - alert: TaskSprintAutoscalerFails
        expr: tasksprint_autoscaler_error == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The autoscaler reports: {{ $labels.error }}"
          action: "Fix the cause, or change the request with `tasksprint up slurm`."
      - alert: TaskSprintJobStandsStill
        expr: tasksprint_job_stalled == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No task of job {{ $labels.name }} has succeeded for 15 minutes."
          action: "Run `tasksprint why {{ $labels.job_id }}` to see what it is waiting for."
      - alert: TaskSprintDiskFull
        expr: tasksprint_machine_disk > 0.95
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.machine }} is nearly full."
          action: "Free some space, for example with `tasksprint rm`. A client with a full disk gets no tasks."
