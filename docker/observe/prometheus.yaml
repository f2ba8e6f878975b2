global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files: [alerts.yaml]

scrape_configs:
  # One job for each database. The rules and the dashboard expect a name that starts with "trandb".
  - job_name: trandb
    static_configs:
      - targets: ["n1:8080", "n2:8080", "n3:8080"]
    # Any token may read the metrics.
    basic_auth: {username: prometheus, password_file: /run/secrets/trandb-token}
    # With --tls-cert:
    #   scheme: https
    #   tls_config: {ca_file: /run/secrets/trandb-ca}
