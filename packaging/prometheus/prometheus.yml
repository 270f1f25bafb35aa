# Example Prometheus configuration for one cluster of three servers.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [rules.yml]

scrape_configs:
  # The rules match jobs whose names start with `rollcall`. Use one job per cluster, such as `rollcall-eu`.
  - job_name: rollcall
    # With http, the token would be sent unencrypted.
    scheme: https
    # `listen_inside` targets need no token. Others need one with the `metrics` permission (docs/operations/monitoring.md).
    authorization: { credentials_file: /etc/prometheus/rollcall.token }
    # For a private CA or a self-signed certificate:
    # tls_config: { ca_file: /etc/prometheus/rollcall-ca.pem }
    static_configs:
      # The names in the servers' certificates.
      - targets: ["rollcall-1.example:7101", "rollcall-2.example:7101", "rollcall-3.example:7101"]
