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
    healthcheck: {disable: true} # The image's check is for a node. doctor and the nodes' metrics watch the backup.
    init: true
    restart: unless-stopped

volumes: {backups: {}}
