#!/bin/sh
# Entry point of the image. Without any setting, it runs a single member that the published port
# reaches. A CMD would not do: its flags would override the QUORATE_ variables of a container.
set -e
if [ $# -eq 0 ] && ! env | grep -q '^QUORATE_'; then
    [ -s /data/secret ] || quorate-kv secret >/data/secret
    echo "Clients need the password from: quorate-kv secret --password /data/secret" >&2
    echo "Found a new cluster with: quorate-kv init --secret /data/secret 127.0.0.1:17001" >&2
    set -- --id 1 --data /data/member --secret /data/secret \
        --client-addr 0.0.0.0:17001 --metrics-addr 0.0.0.0:19001
fi
exec quorate-kv "$@"
