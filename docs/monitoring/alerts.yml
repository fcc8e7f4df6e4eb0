# Prometheus alert rules for one gitopsd cluster. Cluster state is taken from the leader,
# because a node without quorum reports stale values.
groups:
  - name: gitopsd
    rules:
      - alert: GitopsdNodeDown
        expr: max by (instance) (up{job="gitopsd"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "Prometheus cannot scrape node {{ $labels.instance }}."}
      - alert: GitopsdNoQuorum
        expr: max by (instance) (gitopsd_cluster_has_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Node {{ $labels.instance }} has no leader."}
      - alert: GitopsdVoterUnreachable
        expr: min(gitopsd_cluster_voters - gitopsd_cluster_voters_reachable) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A Raft voter is unreachable."}
      - alert: GitopsdLeaderFlapping
        expr: max(changes(gitopsd_log_term[15m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The leader changes often."}
      - alert: GitopsdOverlayUnreachable
        expr: max by (node) (gitopsd_overlay_unreachable_peers and on (instance) gitopsd_is_leader == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "Node {{ $labels.node }} cannot reach a peer through the overlay."}
      - alert: GitopsdStackMissing
        expr: max by (stack) (gitopsd_stack_missing and on (instance) gitopsd_is_leader == 1) == 1
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A service of stack {{ $labels.stack }} is missing."}
      - alert: GitopsdStackNotReady
        expr: max by (stack) (gitopsd_stack_ready and on (instance) gitopsd_is_leader == 1) == 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Stack {{ $labels.stack }} is not synced and healthy."}
      - alert: GitopsdTaskRestarting
        expr: max by (task) (increase(gitopsd_task_restarts_total[30m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Task {{ $labels.task }} keeps restarting."}
      - alert: GitopsdMemoryNearLimit
        expr: max by (task) (container_memory_working_set_bytes / (container_spec_memory_limit_bytes > 0)) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Task {{ $labels.task }} uses over 90% of its memory limit."}
      - alert: GitopsdIngressDown
        expr: max by (instance) (gitopsd_ingress_up) == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The ingress proxy on {{ $labels.instance }} does not serve the current routes."}
      - alert: GitopsdRouteErrors
        expr: >-
          sum by (route) (rate(gitopsd_ingress_requests_total{code="5xx"}[5m]))
          / sum by (route) (rate(gitopsd_ingress_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Over 5% of the requests to {{ $labels.route }} fail."}
      - alert: GitopsdCertificateExpiring
        expr: max by (host) (gitopsd_certificate_expiry_timestamp_seconds) - time() < 604800
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The certificate of {{ $labels.host }} expires within a week."}
      - alert: GitopsdLogShippingFailing
        expr: sum by (stack, service) (gitopsd_log_shipping_failing) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The logs of {{ $labels.stack }}/{{ $labels.service }} are not delivered."}
      - alert: GitopsdLogLinesLost
        expr: sum by (stack, service) (increase(gitopsd_log_shipping_losses_total[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "Log lines of {{ $labels.stack }}/{{ $labels.service }} were skipped."}
