# Prometheus alert rules for one gitopsd cluster. The first two forward the concerns of `gitopsctl status`, so a
# new kind of problem needs no new rule. The others need a history, or a view from outside.
groups:
  - name: gitopsd
    rules:
      - alert: GitopsdOutage
        expr: max by (subject, stack, reason) (gitopsd_concern{severity="critical"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.subject }} is down or unknown ({{ $labels.reason }}). See gitopsctl status."}
      # It includes outages that are too short for GitopsdOutage, such as those of a crash loop.
      - alert: GitopsdNeedsAttention
        expr: >-
          max by (subject, stack, reason) (gitopsd_concern{severity!="info"}) > 0
          unless on (subject, reason) ALERTS{alertname="GitopsdOutage", alertstate="firing"}
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.subject }} needs attention ({{ $labels.reason }}). See gitopsctl status."}
      - alert: GitopsdNodeDown
        expr: max by (instance) (up{job="gitopsd"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Prometheus cannot scrape node {{ $labels.instance }}."}
      - alert: GitopsdLeaderFlapping
        expr: max(changes(gitopsd_log_term[15m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The leader changes often."}
      - alert: GitopsdTaskRestarting
        expr: max by (task) (increase(gitopsd_task_restarts_total[30m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Task {{ $labels.task }} keeps restarting."}
      - alert: GitopsdTaskOutOfMemory
        expr: max by (task) (increase(gitopsd_task_oom_kills_total[30m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Task {{ $labels.task }} ran out of memory."}
      - alert: GitopsdMemoryNearLimit
        expr: max by (task) (container_memory_working_set_bytes / (container_spec_memory_limit_bytes > 0)) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Task {{ $labels.task }} uses over 90% of its memory limit."}
      - alert: GitopsdRouteErrors
        expr: >-
          sum by (route) (rate(gitopsd_ingress_requests_total{code="5xx"}[5m]))
          / sum by (route) (rate(gitopsd_ingress_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Over 5% of the requests to {{ $labels.route }} fail."}
      - alert: GitopsdLogLinesLost
        expr: sum by (stack, service) (increase(gitopsd_log_shipping_losses_total[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Log lines of {{ $labels.stack }}/{{ $labels.service }} were skipped."}
