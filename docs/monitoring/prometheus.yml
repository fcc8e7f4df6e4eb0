# Replace node1.example.org with any node, and put the metrics token in the file "token".
# Keep "type: Bearer": Prometheus 2.42 does not default to it for service discovery.
global: {scrape_interval: 15s}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: gitopsd
    authorization: {type: Bearer, credentials_file: token}
    http_sd_configs:
      - url: http://node1.example.org:9440/sd/nodes
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: token}
  - job_name: services
    http_sd_configs:
      - url: http://node1.example.org:9440/sd/services
        refresh_interval: 15s
        authorization: {type: Bearer, credentials_file: token}
