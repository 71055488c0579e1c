#!/bin/sh
# The command of the image test-cluster: six nodes on the ports 7000 to 7005, and their control port on 7100.
#   HASHSLOT_PASSWORD   the password of all these ports. It must be set; if it is empty, they need none
#   HASHSLOT_ANNOUNCE   the name or address under which clients reach the container, or "later". It must be set
#
# A container cannot see the numbers under which its ports are published. If they differ, as with Testcontainers, set
# HASHSLOT_ANNOUNCE=later. The ports then open, but answer with an error until this command names those of the nodes:
#   docker exec CONTAINER sh /test-cluster.sh announce localhost 32768 32769 32770 32771 32772 32773
# It returns when the cluster is ready, and must be repeated after each start of the container.
#
# Of the variables of grokzen/redis-cluster, IP, PASSWORD, INITIAL_PORT, MASTERS and SLAVES_PER_MASTER work.
set -eu
announcement=${TMPDIR:-/tmp}/test-cluster.announce
helper=$(dirname "$0")/test-cluster.py
first_port=${INITIAL_PORT:-7000} masters=${MASTERS:-3} replicas=${SLAVES_PER_MASTER:-1}
announce=${HASHSLOT_ANNOUNCE:-}

fail() { echo "[ERR] $*" >&2; exit 1; }
ignore() { echo "[WARNING] The variable $1 is ignored: $2." >&2; }

case $first_port$masters$replicas in
*[!0-9]*) fail "INITIAL_PORT, MASTERS and SLAVES_PER_MASTER must be numbers." ;;
esac
nodes=$((masters * (replicas + 1)))

if [ $# -gt 0 ]; then
    [ "$1" = announce ] && [ $# -eq $((nodes + 2)) ] || fail "Give announce, a host, and the ports of the $nodes nodes."
    [ "$announce" = later ] || fail "The container was not started with HASHSLOT_ANNOUNCE=later."
    host=$2
    shift 2
    exec python "$helper" announce "$announcement" "$host:$(IFS=,; echo "$*")"
fi

if [ -n "${PASSWORD:-}" ]; then
    : "${HASHSLOT_PASSWORD:=$PASSWORD}"
    [ "$HASHSLOT_PASSWORD" = "$PASSWORD" ] || ignore PASSWORD "HASHSLOT_PASSWORD is set"
fi
: "${HASHSLOT_PASSWORD?set it to a password, or to an empty value for a cluster without one}"
export HASHSLOT_PASSWORD
if [ -n "$HASHSLOT_PASSWORD" ]; then
    access=--password=$HASHSLOT_PASSWORD
else
    access=--set=protected-mode=no
fi

case $announce,${IP:-} in
,) # With a default, remapped ports would send clients to whatever listens on the host's ports of these numbers.
    fail "Set HASHSLOT_ANNOUNCE: to 127.0.0.1 if the ports are published under their own numbers, to later if they" \
        "get other numbers, or to the container's name for clients in its network."
    ;;
,0.0.0.0) announce=127.0.0.1 ;; # As grokzen's nodes do.
,*) announce=$IP ;;
*, | 127.0.0.1,0.0.0.0) ;;
*) ignore IP "HASHSLOT_ANNOUNCE is set" ;;
esac
[ "${BIND_ADDRESS:-0.0.0.0}" = 0.0.0.0 ] || ignore BIND_ADDRESS "the nodes listen on all IPv4 addresses"
[ "${STANDALONE:-false}" = false ] || ignore STANDALONE "this image starts no standalone servers"
[ "${SENTINEL:-false}" = false ] || ignore SENTINEL "this image starts no Sentinels"
[ -z "${PROTECTED_MODE:-}" ] || ignore PROTECTED_MODE "only the password decides who may connect"

if [ "$announce" = later ]; then
    echo "Waiting for the published ports. /test-cluster.sh describes the command that announces them."
    trap 'exit 143' TERM INT # Process 1 ignores the signals that it does not handle.
    # Testcontainers for Java and Node.js tell the published ports only when all exposed ports listen.
    python "$helper" wait "$announcement" 7100 $(seq "$first_port" $((first_port + nodes - 1))) &
    wait $!
    announce=$(cat "$announcement")
    rm "$announcement" # After a restart of the container, these ports may belong to another one.
else
    echo "Clients are redirected to $announce, at the container's own port numbers." \
        "If those are published under other numbers, set HASHSLOT_ANNOUNCE=later."
fi

exec redis-cluster-cli run --cluster --port "$first_port" --masters "$masters" --replicas "$replicas" \
    --control-port 7100 --bind 0.0.0.0 --announce "$announce" "$access" -- python "$helper" logs
