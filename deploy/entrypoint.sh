#!/bin/sh
# Entry point of the image. Without any setting, it runs a single member that the published port
# reaches. A CMD would not do: its flags would override the QUORATE_ variables of a container.
if [ $# -eq 0 ] && ! env | grep -q '^QUORATE_'; then
    set -- --id 1 --data /data/member --client-addr 0.0.0.0:17001 --metrics-addr 0.0.0.0:19001
fi
exec quorate-kv "$@"
