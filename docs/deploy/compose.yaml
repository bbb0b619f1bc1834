# Three peers on one host. From the project's folder:
#   head -c 32 /dev/urandom | base64 | sudo install -D -o 7401 -m 400 /dev/stdin /etc/henge/container.secret
#   docker compose -f docs/deploy/compose.yaml up -d
#   docker compose -f docs/deploy/compose.yaml exec henge-1 henge cluster status
# To grow, copy henge-3 and its volume. To shrink, run `henge cluster leave NAME --wait`, then delete the service and its volume.
name: henge

x-peer: &peer
  build: { context: ../.., dockerfile: docs/deploy/Containerfile }
  secrets: [henge]
  restart: unless-stopped
  stop_grace_period: 30s

x-environment: &environment
  HENGE_LISTEN: 0.0.0.0:7401
  HENGE_SECRET_FILE: /run/secrets/henge
  HENGE_JOIN: henge-1:7401,henge-2:7401,henge-3:7401

services:
  henge-1:
    <<: *peer
    hostname: henge-1
    volumes: ["henge-1:/data"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-1:7401
      # Delete this once the cluster exists: after losing its volume, this peer would form a second one.
      HENGE_FOUND: "true"
  henge-2:
    <<: *peer
    hostname: henge-2
    volumes: ["henge-2:/data"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-2:7401
  henge-3:
    <<: *peer
    hostname: henge-3
    volumes: ["henge-3:/data"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-3:7401

volumes:
  henge-1:
  henge-2:
  henge-3:

secrets:
  henge:
    file: /etc/henge/container.secret
