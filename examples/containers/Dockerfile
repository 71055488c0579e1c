# In the root of the checkout: docker build -t hashslot:local -f examples/containers/Dockerfile .
# The base is Debian 12, because its redis-cli (7.0) has the BSD licence.
ARG BASE=python

# This stage has a C compiler, so the images get the compiled build.
FROM $BASE:3.11-bookworm AS build
COPY pyproject.toml setup.py MANIFEST.in README.md LICENSE constraints.txt /src/
COPY cluster /src/cluster
COPY hashslot /src/hashslot
COPY tools /src/tools
ARG HASHSLOT_COMPILE=1
ENV PIP_CONSTRAINT=/src/constraints.txt PIP_BUILD_CONSTRAINT=/src/constraints.txt
RUN pip install --no-cache-dir --ignore-installed --no-warn-script-location --root /installed '/src[fast]'

FROM $BASE:3.11-slim-bookworm AS installed
# The group root may write /data, because Docker gives that group to a --user that has none.
RUN groupadd --system --gid 999 redis && useradd --system --gid redis --uid 999 redis \
    && install -d -o redis -g root -m 775 /data \
    && apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/*
# The base has no bytecode, and user 999 cannot write any, so each start and health check would compile the standard library.
RUN python -m compileall -q -x '/(tests?|[a-z]+-packages)/' "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=build /installed/usr/local /usr/local

# With --target redis: the image hashslot-redis, which replaces the official image redis.
FROM installed AS redis
RUN apt-get update && apt-get install -y --no-install-recommends gosu && rm -rf /var/lib/apt/lists/*
# Health checks and start scripts expect the programs where the official image has them.
COPY examples/containers/docker-entrypoint.sh examples/containers/redis-cli /usr/local/bin/
RUN cd /usr/local/bin && chmod 755 docker-entrypoint.sh redis-cli \
    && ln -s /usr/sbin/gosu /usr/bin/redis-benchmark /usr/bin/redis-check-aof /usr/bin/redis-check-rdb . \
    && ln -s redis-cluster-node redis-server && ln -s redis-cluster-node redis-sentinel
# Under those two names, the node then has this image's defaults.
ENV HASHSLOT_IMAGE=redis
WORKDIR /data
VOLUME /data
EXPOSE 6379
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# With --target test-cluster: six nodes for tests. test-cluster.sh describes the ports and variables.
FROM installed AS test-cluster
USER 999:999
COPY --chown=999:999 examples/containers/test-cluster.sh /
COPY --chown=999:999 examples/containers/test-cluster.py /
EXPOSE 7000-7005 7100
# The control port opens when the cluster is ready or waits for its announcement, and stays open through all faults.
HEALTHCHECK --interval=3s --start-period=2m CMD ["bash", "-c", ": </dev/tcp/127.0.0.1/7100"]
CMD ["sh", "/test-cluster.sh"]

# The default target: one node.
FROM installed AS node
USER 999:999
COPY --chown=999:999 examples/containers/health_check.py /
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379
HEALTHCHECK CMD ["python", "-I", "-S", "/health_check.py"]
ENTRYPOINT ["redis-cluster-node", "--dir", "/data", "--cluster-enabled", "yes"]
