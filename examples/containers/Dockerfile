# In the root of the checkout: docker build -t hashslot:local -f examples/containers/Dockerfile .
# The first stage has a C compiler, so the image gets the compiled build.
FROM python:3.11 AS build
COPY pyproject.toml setup.py MANIFEST.in README.md LICENSE constraints.txt /src/
COPY cluster /src/cluster
COPY hashslot /src/hashslot
COPY tools /src/tools
ENV PIP_CONSTRAINT=/src/constraints.txt PIP_BUILD_CONSTRAINT=/src/constraints.txt
RUN HASHSLOT_COMPILE=1 pip wheel --no-cache-dir --wheel-dir /wheels '/src[fast]'

FROM python:3.11-slim AS installed
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir --no-index /wheels/*.whl && rm -rf /wheels && install -d -o 999 -g 999 /data
USER 999:999

# With --target test-cluster: six nodes for tests. test-cluster.sh describes the ports and variables.
FROM installed AS test-cluster
COPY --chown=999:999 examples/containers/test-cluster.sh /
ENV HASHSLOT_ANNOUNCE=127.0.0.1
EXPOSE 7000-7005 7100
# The control port opens when the cluster is ready, and stays open whatever faults a test injects.
HEALTHCHECK --interval=2s --start-period=2m CMD ["python", "-c", "import socket; socket.create_connection(('127.0.0.1', 7100), 2)"]
CMD ["sh", "/test-cluster.sh"]

# The default target: one node.
FROM installed AS node
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379
# An error reply counts as healthy, because a node that is loading its data must not be restarted.
HEALTHCHECK CMD ["python", "-c", "import socket; s = socket.create_connection(('127.0.0.1', 6379), 2); s.sendall(b'PING\\r\\n'); exit(s.recv(1) not in (b'+', b'-'))"]
ENTRYPOINT ["redis-cluster-node", "--dir", "/data", "--cluster-enabled", "yes"]
