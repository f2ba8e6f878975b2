# Three nodes that are one cluster. The first command creates its secrets, and is needed once:
#
#   (umask 077; for it in ADMIN_TOKEN PEER_SECRET; do echo "TRANDB_$it=$(openssl rand -hex 32)"; done >> docker/.env)
#   docker compose -f docker/compose.yaml up
#
# The same with Grafana at http://127.0.0.1:3000 and Prometheus at http://127.0.0.1:9090:
#
#   docker compose -f docker/compose.yaml --profile observe up
#
# The first time it builds the image, unless `just image` has done so: that takes some minutes. After a change of
# release, add --build: an older image may ignore the secrets. Works with Compose v2 and with docker-compose 1.29.

x-node: &node
  image: trandb
  # n1 builds the image for all nodes. Several builds of one tag collide.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # The server takes three quarters of this for data and then answers 507 to writes.
  mem_limit: 1g
  # A node that was removed ends with 0, and should not come back.
  restart: on-failure

x-environment: &environment
  TRANDB_PEERS: n1:8081,n2:8081,n3:8081
  TRANDB_BOOTSTRAP_EXPECT: "3"
  TRANDB_DATA_DIR: /data
  TRANDB_PEER_LISTEN: 0.0.0.0:8081
  TRANDB_ADMIN_TOKEN: &token ${TRANDB_ADMIN_TOKEN:?the top of docker/compose.yaml shows how to create it}
  TRANDB_PEER_SECRET: ${TRANDB_PEER_SECRET:?the top of docker/compose.yaml shows how to create it}
  # For upgrades. The nodes get these variables only if the shell or docker/.env sets them.
  TRANDB_ALLOW_PLAIN_PEERS:
  TRANDB_HOLD_VERSION:

x-observer: &observer
  profiles: [observe]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 1g
  restart: on-failure

services:
  n1:
    <<: *node
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      <<: *environment
      TRANDB_NAME: n1
      TRANDB_ADVERTISE: 127.0.0.1:8080
      TRANDB_PEER_ADVERTISE: n1:8081
    volumes: ["n1:/data"]
    ports:
      # Loopback only: clients connect without TLS. See docs/operating/security.md.
      - "127.0.0.1:8080:8080"
  n2:
    <<: *node
    environment:
      <<: *environment
      TRANDB_NAME: n2
      TRANDB_ADVERTISE: 127.0.0.1:8090
      TRANDB_PEER_ADVERTISE: n2:8081
    volumes: ["n2:/data"]
    ports:
      - "127.0.0.1:8090:8080"
  n3:
    <<: *node
    environment:
      <<: *environment
      TRANDB_NAME: n3
      TRANDB_ADVERTISE: 127.0.0.1:8100
      TRANDB_PEER_ADVERTISE: n3:8081
    volumes: ["n3:/data"]
    ports:
      - "127.0.0.1:8100:8080"

  prometheus:
    <<: *observer
    image: prom/prometheus:v3.5.0
    environment:
      TOKEN: *token
    # Prometheus reads no variables, so the token goes into a file.
    entrypoint: [sh, -c, 'printf %s "$$TOKEN" > /run/secrets/trandb-token && exec prometheus "$$@"', sh]
    tmpfs: ["/run/secrets:mode=1777"]
    command:
      - --config.file=/etc/trandb/prometheus.yaml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.size=1GB
    volumes: ["./observe:/etc/trandb:ro", "prometheus:/prometheus"]
    ports:
      - "127.0.0.1:9090:9090"
  grafana:
    <<: *observer
    image: grafana/grafana:12.1.0
    environment:
      # Viewing needs no login. Logins are off, since the account `admin` has a default password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/trandb.json
    volumes:
      - ./observe/grafana/datasource.yaml:/etc/grafana/provisioning/datasources/trandb.yaml:ro
      - ./observe/grafana/provider.yaml:/etc/grafana/provisioning/dashboards/trandb.yaml:ro
      - ./observe/grafana/dashboard.json:/etc/grafana/dashboards/trandb.json:ro
    ports:
      - "127.0.0.1:3000:3000"

volumes:
  n1:
  n2:
  n3:
  prometheus:
