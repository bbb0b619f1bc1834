# Three peers on one host. From the project's folder:
#   head -c 32 /dev/urandom | base64 | sudo install -D -o 7401 -m 400 /dev/stdin /etc/henge/container.secret
#   docker compose -f docs/deploy/compose.yaml up -d
#   docker compose -f docs/deploy/compose.yaml exec henge-1 henge cluster status
# The host reaches HTTP and the console at ports 7501 to 7503, and the sharded Redis port at 7601 to 7603, with a token:
#   token=$(docker compose -f docs/deploy/compose.yaml exec -T henge-1 henge token create app --rights write)
#   curl --oauth2-bearer "$token" -X PUT -d hello 127.0.0.1:7501/kv/greeting
#   REDISCLI_AUTH=$token redis-cli -p 7602 GET greeting
# Point an unchanged Redis application at the serial port, at 7801 to 7803:
#   REDISCLI_AUTH=$token redis-cli -p 7803 LPUSH jobs first
# The host reaches S3 at 7701 to 7703, with credentials:
#   export $(docker compose -f docs/deploy/compose.yaml exec -T henge-1 henge token create files --rights write --s3)
#   aws --endpoint-url http://127.0.0.1:7703 --region us-east-1 s3 mb s3://files
# To grow, copy henge-3 and its volume. To shrink, run `henge cluster leave NAME --wait`, then delete the service and its volume,
# and take it out of the service `form`.
# A peer that has lost its volume stays empty, and `henge status` says so. To refill it, add this to its environment and run `up -d`:
#   HENGE_REPLACE: henge-1
name: henge

x-peer: &peer
  build: { context: ../.., dockerfile: docs/deploy/Containerfile }
  secrets: [henge]
  restart: unless-stopped
  stop_grace_period: 40s

x-environment: &environment
  HENGE_LISTEN: 0.0.0.0:7401
  HENGE_SECRET_FILE: /run/secrets/henge
  HENGE_JOIN: henge-1:7401,henge-2:7401,henge-3:7401
  HENGE_HTTP: 0.0.0.0:7501
  HENGE_RESP: 0.0.0.0:7601
  HENGE_RESP_SERIAL: 0.0.0.0:7801
  HENGE_S3: 0.0.0.0:7701
  # For S3 credentials that other services know in advance, uncomment these and set them in .env. `mc ready` waits for a peer.
  # HENGE_S3_ACCESS_KEY: ${S3_ACCESS_KEY}
  # HENGE_S3_SECRET_KEY: ${S3_SECRET_KEY}
  # Unencrypted, so the ports are on loopback only. Set up TLS (docs/operate/security.md) before publishing them elsewhere.
  HENGE_INSECURE: "true"
  # Other containers, the host's other users and web pages can all reach these ports.
  HENGE_REQUIRE_TOKEN: "true"

services:
  henge-1:
    <<: *peer
    hostname: henge-1
    volumes: ["henge-1:/data"]
    ports: ["127.0.0.1:7501:7501", "127.0.0.1:7601:7601", "127.0.0.1:7701:7701", "127.0.0.1:7801:7801"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-1:7401
      HENGE_HTTP_ADVERTISE: 127.0.0.1:7501
      HENGE_RESP_ADVERTISE: 127.0.0.1:7601
      HENGE_RESP_SERIAL_ADVERTISE: 127.0.0.1:7801
  henge-2:
    <<: *peer
    hostname: henge-2
    volumes: ["henge-2:/data"]
    ports: ["127.0.0.1:7502:7501", "127.0.0.1:7602:7601", "127.0.0.1:7702:7701", "127.0.0.1:7802:7801"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-2:7401
      HENGE_HTTP_ADVERTISE: 127.0.0.1:7502
      HENGE_RESP_ADVERTISE: 127.0.0.1:7602
      HENGE_RESP_SERIAL_ADVERTISE: 127.0.0.1:7802
  henge-3:
    <<: *peer
    hostname: henge-3
    volumes: ["henge-3:/data"]
    ports: ["127.0.0.1:7503:7501", "127.0.0.1:7603:7601", "127.0.0.1:7703:7701", "127.0.0.1:7803:7801"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-3:7401
      HENGE_HTTP_ADVERTISE: 127.0.0.1:7503
      HENGE_RESP_ADVERTISE: 127.0.0.1:7603
      HENGE_RESP_SERIAL_ADVERTISE: 127.0.0.1:7803
  # Forms the cluster and exits. It needs an answer from every peer, and changes nothing if one of them has a cluster already.
  form:
    <<: *peer
    command: [form, "henge-1:7401", "henge-2:7401", "henge-3:7401"]
    environment:
      HENGE_SECRET_FILE: /run/secrets/henge
    depends_on: [henge-1, henge-2, henge-3]
    # The peers may not be listening yet.
    restart: on-failure:10
    healthcheck: { disable: true }

volumes:
  henge-1:
  henge-2:
  henge-3:

secrets:
  henge:
    file: /etc/henge/container.secret
