# An example configuration of Prometheus for a Sunstar cluster. Keep alerts.yml in the same directory.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job per cluster. The alert rules expect "sunstar" in its name.
  - job_name: sunstar
    static_configs:
      # The admin address of every node.
      - targets: ["127.0.0.1:7402"]

    # For series per Raft group:
    # params:
    #   groups: ["1"]

    # Once the cluster has a password, for a user with the right +info:
    # basic_auth:
    #   username: prometheus
    #   password_file: /etc/prometheus/sunstar-password

    # With TLS:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/sunstar-ca.pem
