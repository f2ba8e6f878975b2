# Three nodes that are one cluster:
#
#   docker compose -f docker/compose.yaml up
#
# The first time it builds the image, unless `just image` has done so: that takes some minutes. Works with
# Compose v2 and with docker-compose 1.29.
version: "3.8"

x-node: &node
  image: trandb
  build:
    context: ..
    dockerfile: docker/Dockerfile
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

services:
  n1:
    <<: *node
    environment:
      <<: *environment
      TRANDB_NAME: n1
      TRANDB_ADVERTISE: 127.0.0.1:8080
      TRANDB_PEER_ADVERTISE: n1:8081
    volumes: ["n1:/data"]
    ports:
      # Loopback only: TranDB has no authentication. Publish it to a network that you trust.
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

volumes:
  n1:
  n2:
  n3:
