#!/bin/sh
# The command of the image test-cluster: six nodes on the ports 7000 to 7005, and their control port on 7100.
#   HASHSLOT_PASSWORD   the password of all these ports. It must be set; if it is empty, they need none
#   HASHSLOT_ANNOUNCE   the name or address under which clients reach the container
set -eu
: "${HASHSLOT_PASSWORD?set it to a password, or to an empty value for a cluster without one}"

if [ -n "$HASHSLOT_PASSWORD" ]; then
    access=--password=$HASHSLOT_PASSWORD
else
    access=--set=protected-mode=no
fi

# `run` ends with its program, so DOWN stops the container. The control port drops a client that does not log in.
wait_until_down='
import os, socket, hashslot.resp
port = socket.create_connection(("127.0.0.1", 7100))
port.sendall(hashslot.resp.pack([b"AUTH", os.environb[b"HASHSLOT_PASSWORD"]]))
port.makefile().read()'

exec redis-cluster-cli run --cluster --port 7000 --control-port 7100 --bind 0.0.0.0 --announce "$HASHSLOT_ANNOUNCE" \
    "$access" -- python -c "$wait_until_down"
