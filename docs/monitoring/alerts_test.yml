# Run with: promtool test rules alerts_test.yml
# In each test the fault starts at minute 20.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: 'gitopsd_concern{instance="a",subject="shop/web",stack="shop",reason="task.exited",severity="critical"}'
        values: _x20 1+0x20 stale
      - series: 'gitopsd_concern{instance="a",subject="wiki",stack="wiki",reason="policy.denied",severity="error"}'
        values: _x20 1+0x20 stale
      - series: 'gitopsd_concern{instance="a",subject="blog",stack="blog",reason="stack.suspended",severity="info"}'
        values: 1+0x60
    alert_rule_test:
      - {alertname: GitopsdOutage, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdOutage
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, subject: shop/web, stack: shop, reason: task.exited}
            exp_annotations: {summary: "shop/web is down or unknown (task.exited). See gitopsctl status."}
      - alertname: GitopsdNeedsAttention
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, subject: wiki, stack: wiki, reason: policy.denied}
            exp_annotations: {summary: "wiki needs attention (policy.denied). See gitopsctl status."}
      - {alertname: GitopsdOutage, eval_time: 42m, exp_alerts: []}
      - {alertname: GitopsdNeedsAttention, eval_time: 42m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'gitopsd_task_oom_kills_total{task="shop/web.1.1"}', values: 0+0x19 1+0x40}
    alert_rule_test:
      - {alertname: GitopsdTaskOutOfMemory, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdTaskOutOfMemory
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, task: shop/web.1.1}
            exp_annotations: {summary: "Task shop/web.1.1 ran out of memory."}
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
      - {series: 'gitopsd_log_shipping_losses_total{stack="shop",service="web"}', values: 0+0x19 1+0x40}
    alert_rule_test:
      - {alertname: GitopsdLogLinesLost, eval_time: 20m, exp_alerts: []}
      - alertname: GitopsdLogLinesLost
        eval_time: 55m
        exp_alerts:
          - exp_labels: {severity: warning, stack: shop, service: web}
            exp_annotations: {summary: "Log lines of shop/web were skipped."}
