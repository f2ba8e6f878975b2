# One server that runs alone. The first command creates its admin token, and is needed once:
#
#   (umask 077; echo "TRANDB_ADMIN_TOKEN=$(openssl rand -hex 32)" >> docker/.env)
#   docker compose -f docker/alone.yaml up
#
# The first time it builds the image, unless `just image` has done so: that takes some minutes. After a change of
# release, add --build: an older image may ignore the secrets. Works with Compose v2 and with docker-compose 1.29.

services:
  trandb:
    image: trandb
    pull_policy: never
    build:
      context: ..
      dockerfile: docker/Dockerfile
    environment:
      TRANDB_ADMIN_TOKEN: ${TRANDB_ADMIN_TOKEN:?the top of docker/alone.yaml shows how to create it}
      TRANDB_DATA_DIR: /data
    volumes: ["data:/data"]
    ports:
      # Loopback only: TLS is off. docs/operating/security.md turns it on.
      - "127.0.0.1:8080:8080"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The server takes three quarters of this for data and then answers 507 to writes.
    mem_limit: 1g
    restart: unless-stopped

volumes:
  data:
