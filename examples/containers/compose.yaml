# One durable shard of three nodes. docs/how-to/run-in-containers.md has the steps.
# The file .env names the project, and thus the volumes.

x-node: &node
  image: hashslot:local
  command: >-
    --include /run/secrets/hashslot.conf --appendonly yes --appendfsync always
    --cluster-members node-0:6379 node-1:6379 node-2:6379 --cluster-replicas 2
    --cluster-plain-port 6380 --metrics-port 9121
  secrets: [hashslot.conf]
  init: true # As PID 1, the node would ignore SIGTERM during startup.
  restart: unless-stopped
  stop_grace_period: 10m # A master hands over to a replica and saves its data.
  healthcheck: # `up --wait` returns when the cluster serves.
    test: [CMD, bash, -c, 'exec <>/dev/tcp/127.0.0.1/9121 && printf "GET /ready HTTP/1.0\r\n\r\n" >&0 && grep -q "^HTTP/1.. 200"']
    interval: 15s # More frequent checks would cost more CPU time than the idle node.
    start_period: 10m

services: # Only the ports for standalone clients (plain-port) are published: they never redirect.
  node-0:
    <<: *node
    build: {context: ../.., dockerfile: examples/containers/Dockerfile} # All nodes use this image.
    volumes: ["data-0:/data"]
    ports: ["127.0.0.1:6380:6380"]
  node-1:
    <<: *node
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:6381:6380"]
  node-2:
    <<: *node
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:6382:6380"]

volumes: {data-0: {}, data-1: {}, data-2: {}}

secrets:
  hashslot.conf: {file: secrets/hashslot.conf} # requirepass and masterauth
