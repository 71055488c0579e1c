# A GitHub Actions workflow with a cluster for tests as a service. Build the Dockerfile's target test-cluster, and push
# it to your registry first.
on: push

jobs:
  tests:
    runs-on: ubuntu-latest
    services:
      redis: # The job starts when the image's health check passes.
        image: ghcr.io/your-organization/hashslot-test-cluster
        options: --init
        ports: ["127.0.0.1:7000-7005:7000-7005", "127.0.0.1:7100:7100"]
        env:
          HASHSLOT_ANNOUNCE: 127.0.0.1 # The steps run on the host, and use the published ports.
          HASHSLOT_PASSWORD: only-for-tests
    env:
      REDIS_URL: redis://:only-for-tests@127.0.0.1:7000
      HASHSLOT_CONTROL_URL: redis://:only-for-tests@127.0.0.1:7100
    steps:
      - uses: actions/checkout@v7
      - run: npm ci && npm test
