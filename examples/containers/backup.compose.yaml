# A continuous backup of the shard of compose.yaml. docs/how-to/point-in-time.md has the steps.

services:
  backup:
    image: hashslot:local
    entrypoint: # The CLI, with the password of the nodes.
      - sh
      - -c
      - REDISCLI_AUTH="$$(sed -n 's/^requirepass //p' /run/secrets/hashslot.conf)" exec redis-cluster-cli "$$@"
      - redis-cluster-cli
    command: backup node-0:6379 /data --follow
    secrets: [hashslot.conf]
    volumes: ["backups:/data"]
    depends_on: {node-0: {condition: service_healthy}}
    healthcheck: # The last restore point is at most 30 seconds old. `up --wait` returns when there is one.
      test: awk -v now="$$(date +%s)" '/^hashslot/ { exit (now - $$2 > 30) }' /data/metrics.prom
      interval: 15s
      start_period: 1h # For the first base snapshot.
    init: true
    restart: unless-stopped

volumes: {backups: {}}
