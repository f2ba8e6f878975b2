apiVersion: 1
providers:
  - name: TranDB
    type: file
    options:
      path: /etc/grafana/dashboards
