# Run with: promtool test rules alerts_test.yml
# In each test the fault starts at minute 20.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="gitopsd",instance="a"}', values: 1+0x19 0+0x40}
    alert_rule_test:
      - {alertname: GitopsdNodeDown, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdNodeDown
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "Prometheus cannot scrape node a."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_cluster_has_quorum{instance="a"}', values: 1+0x19 0+0x40}
    alert_rule_test:
      - {alertname: GitopsdNoQuorum, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdNoQuorum
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "Node a has no leader."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_cluster_voters', values: 3+0x60}
      - {series: 'gitopsd_cluster_voters_reachable', values: 3+0x19 2+0x40}
    alert_rule_test:
      - {alertname: GitopsdVoterUnreachable, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdVoterUnreachable
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "A Raft voter is unreachable."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_log_term', values: 1+0x19 2+1x40}
    alert_rule_test:
      - {alertname: GitopsdLeaderFlapping, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdLeaderFlapping
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "The leader changes often."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_is_leader{instance="a"}', values: 1+0x60}
      - {series: 'gitopsd_overlay_unreachable_peers{instance="a",node="b"}', values: 0+0x19 1+0x40}
    alert_rule_test:
      - {alertname: GitopsdOverlayUnreachable, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdOverlayUnreachable
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: critical, node: b}
            exp_annotations: {summary: "Node b cannot reach a peer through the overlay."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_is_leader{instance="a"}', values: 1+0x60}
      - {series: 'gitopsd_stack_missing{instance="a",stack="shop"}', values: 0+0x19 1+0x40}
      - {series: 'gitopsd_stack_missing{instance="stale",stack="shop"}', values: 1+0x60}
    alert_rule_test:
      - {alertname: GitopsdStackMissing, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdStackMissing
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: critical, stack: shop}
            exp_annotations: {summary: "A service of stack shop is missing."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_is_leader{instance="a"}', values: 1+0x60}
      - {series: 'gitopsd_stack_ready{instance="a",stack="shop"}', values: 1+0x19 0+0x40}
    alert_rule_test:
      - {alertname: GitopsdStackNotReady, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdStackNotReady
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, stack: shop}
            exp_annotations: {summary: "Stack shop is not synced and healthy."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_task_restarts_total{task="shop/web.1.1"}', values: 0+0x19 1+1x40}
    alert_rule_test:
      - {alertname: GitopsdTaskRestarting, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdTaskRestarting
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, task: shop/web.1.1}
            exp_annotations: {summary: "Task shop/web.1.1 keeps restarting."}
  - interval: 1m
    input_series:
      - {series: 'container_memory_working_set_bytes{task="shop/web.1.1"}', values: 50+0x19 95+0x40}
      - {series: 'container_spec_memory_limit_bytes{task="shop/web.1.1"}', values: 100+0x60}
      - {series: 'container_memory_working_set_bytes{task="unlimited"}', values: 95+0x60}
      - {series: 'container_spec_memory_limit_bytes{task="unlimited"}', values: 0+0x60}
    alert_rule_test:
      - {alertname: GitopsdMemoryNearLimit, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdMemoryNearLimit
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, task: shop/web.1.1}
            exp_annotations: {summary: "Task shop/web.1.1 uses over 90% of its memory limit."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_ingress_up{instance="a"}', values: 1+0x19 0+0x40}
    alert_rule_test:
      - {alertname: GitopsdIngressDown, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdIngressDown
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "The ingress proxy on a does not serve the current routes."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_ingress_requests_total{route="shop.test",code="2xx"}', values: 0+100x60}
      - {series: 'gitopsd_ingress_requests_total{route="shop.test",code="5xx"}', values: 0+1x19 30+10x40}
    alert_rule_test:
      - {alertname: GitopsdRouteErrors, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdRouteErrors
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, route: shop.test}
            exp_annotations: {summary: "Over 5% of the requests to shop.test fail."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_certificate_expiry_timestamp_seconds{host="shop.test"}', values: 606000+0x60}
    alert_rule_test:
      - {alertname: GitopsdCertificateExpiring, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdCertificateExpiring
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, host: shop.test}
            exp_annotations: {summary: "The certificate of shop.test expires within a week."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_log_shipping_failing{stack="shop",service="web"}', values: 0+0x19 1+0x40}
    alert_rule_test:
      - {alertname: GitopsdLogShippingFailing, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdLogShippingFailing
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, stack: shop, service: web}
            exp_annotations: {summary: "The logs of shop/web are not delivered."}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_log_shipping_losses_total{stack="shop",service="web"}', values: 0+0x19 1+0x40}
    alert_rule_test:
      - {alertname: GitopsdLogLinesLost, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdLogLinesLost
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, stack: shop, service: web}
            exp_annotations: {summary: "Log lines of shop/web were skipped."}
