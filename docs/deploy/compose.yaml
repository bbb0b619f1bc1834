# Three peers on one host, and HAProxy as their one address. In this folder, add the missing secrets to .env, and start:
#   (umask 077; for v in CLUSTER_SECRET REDIS_PASSWORD S3_SECRET_KEY; do \
#     grep -qs ^$v= .env || echo $v=$(openssl rand -hex 24) >> .env; done)
#   docker compose up -d --build
#   docker compose exec henge-1 henge cluster status
# Add your application as a service with `depends_on: { henge-proxy: { condition: service_healthy } }`, and give it these:
#   REDIS_URL: redis://default:${REDIS_PASSWORD}@henge-proxy:7800
#   AWS_ENDPOINT_URL: http://henge-proxy:7700
#   AWS_ACCESS_KEY_ID: ${S3_ACCESS_KEY:-henge}
#   AWS_SECRET_ACCESS_KEY: ${S3_SECRET_KEY}
# 7800 is the serial Redis port, 7600 the sharded one, and 7500 has HTTP and the console. The host has the same ports, and those of
# each peer at 7801 to 7803 and so on. They take REDIS_PASSWORD, or a token:
#   token=$(docker compose exec -T henge-1 henge token create app --rights write)
#   curl --oauth2-bearer "$token" -X PUT -d hello 127.0.0.1:7500/kv/greeting
#   REDISCLI_AUTH=$token redis-cli -p 7600 GET greeting
#   REDISCLI_AUTH=$token redis-cli -p 7800 LPUSH jobs first
# S3 takes the credentials above, or those of a token:
#   export $(docker compose exec -T henge-1 henge token create files --rights write --s3)
#   aws --endpoint-url http://127.0.0.1:7700 --region us-east-1 s3 mb s3://files
# To grow, copy henge-3 and its volume, and add PEER_4 to the proxy. To shrink, run `henge cluster leave NAME --wait`, then delete
# the service and its volume, and take it out of the services `form` and `henge-proxy`.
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
  # For the sharded port. The serial port always allows all commands.
  HENGE_RESP_ALLOW: batch-multi
  HENGE_CLIENT_TOKEN: ${REDIS_PASSWORD:?run the first command in compose.yaml}
  HENGE_S3_ACCESS_KEY: ${S3_ACCESS_KEY:-henge}
  HENGE_S3_SECRET_KEY: ${S3_SECRET_KEY:?run the first command in compose.yaml}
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
  henge-2:
    <<: *peer
    hostname: henge-2
    volumes: ["henge-2:/data"]
    ports: ["127.0.0.1:7502:7501", "127.0.0.1:7602:7601", "127.0.0.1:7702:7701", "127.0.0.1:7802:7801"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-2:7401
  henge-3:
    <<: *peer
    hostname: henge-3
    volumes: ["henge-3:/data"]
    ports: ["127.0.0.1:7503:7501", "127.0.0.1:7603:7601", "127.0.0.1:7703:7701", "127.0.0.1:7803:7801"]
    environment:
      <<: *environment
      HENGE_ADVERTISE: henge-3:7401
  henge-proxy:
    image: docker.io/library/haproxy:3.2
    command: [haproxy, -f, /etc/henge-proxy/haproxy.cfg]
    volumes: ["./haproxy.cfg:/etc/henge-proxy/haproxy.cfg:ro,z"]
    ports: ["127.0.0.1:7500:7500", "127.0.0.1:7600:7600", "127.0.0.1:7700:7700", "127.0.0.1:7800:7800"]
    environment:
      PEER_1: henge-1
      PEER_2: henge-2
      PEER_3: henge-3
      # Docker's name server. A container that restarts may get another IP address.
      PEER_DNS: 127.0.0.11:53
      LISTEN_HTTP: 0.0.0.0:7500
      LISTEN_SHARDED: 0.0.0.0:7600
      LISTEN_S3: 0.0.0.0:7700
      LISTEN_SERIAL: 0.0.0.0:7800
    # Does not wait for `form` to succeed, which needs every peer.
    depends_on: [form]
    restart: unless-stopped
    # The image's own signal waits for the clients to disconnect, which those of Redis never do.
    stop_signal: SIGTERM
    # Without a ready peer, HAProxy closes a connection in silence. So any reply will do, even a refusal.
    healthcheck:
      test: [CMD, bash, -ec, "for port in 7700 7800; do exec 3<>/dev/tcp/127.0.0.1/$$port; echo PING >&3; read -n 1 <&3; done"]
      interval: 5s
      timeout: 5s
      start_period: 10m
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
    environment: CLUSTER_SECRET
