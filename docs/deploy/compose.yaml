# Three nodes on one machine, published on its loopback address. Set DYNACACHE_SECRET first.
#
# The health check only shows that a node serves. In a rolling restart, wait for each node with:
#   docker compose -f docs/deploy/compose.yaml exec node1 dynacache ready --complete
# Compose restarts a node that has left the cluster. So to remove one, stop its service and run `cluster remove`.
name: dynacache

x-node: &node
  image: dynacache:0.17.0
  pull_policy: never
  command: [serve, --founders=3, --seed=nodes, --host=0.0.0.0, --http-port=8080, --memory=85%, --data-dir=/var/lib/dynacache]
  networks:
    default:
      aliases: [nodes]
  secrets: [secret]
  mem_limit: 512m
  restart: unless-stopped
  stop_grace_period: 90s
  healthcheck:
    test: [CMD, dynacache, ready]
    interval: 30s
    # Allows for loading the data directory. Add 300s for every GiB of mem_limit.
    start_period: 300s

x-environment: &environment
  DYNACACHE_SECRET_FILE: /run/secrets/secret

services:
  node1:
    <<: *node
    environment:
      <<: *environment
      DYNACACHE_NETWORK_ADVERTISE_HOST: node1
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/dynacache"]
  node2:
    <<: *node
    environment:
      <<: *environment
      DYNACACHE_NETWORK_ADVERTISE_HOST: node2
    ports: ["127.0.0.1:7401:7400", "127.0.0.1:8081:8080"]
    volumes: ["node2:/var/lib/dynacache"]
  node3:
    <<: *node
    environment:
      <<: *environment
      DYNACACHE_NETWORK_ADVERTISE_HOST: node3
    ports: ["127.0.0.1:7402:7400", "127.0.0.1:8082:8080"]
    volumes: ["node3:/var/lib/dynacache"]

volumes:
  node1:
  node2:
  node3:

secrets:
  secret:
    environment: DYNACACHE_SECRET
