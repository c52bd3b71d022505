#!/bin/bash
# Runs the test against SeaweedFS, in a network namespace that has nothing but loopback.
set -euo pipefail
cd "$(dirname "$0")/../../.."
if [ $# -eq 0 ]; then
    exec cargo run --package quorate-s3-test --features s3 \
        --config "target.'cfg(unix)'.runner = ['unshare', '-rn', 'crates/dev/s3-test/run.sh']"
fi

# Cargo calls this script again, with the program, in the new namespace.
[ -z "$(ip link show up)" ] || { echo "run.sh takes no arguments" >&2; exit 2; }
ip link set lo up
dir=$(mktemp -d)
trap 'kill -9 "$server"; wait "$server" 2>/dev/null || true; rm -rf "$dir"' EXIT
cat >"$dir/keys.json" <<'END'
{"identities": [{"name": "test", "credentials": [{"accessKey": "key", "secretKey": "secret"}], "actions": ["Admin"]}]}
END
weed -logtostderr server -dir="$dir" -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=256 \
    -volume.max=32 -s3 -s3.port=8333 -s3.config="$dir/keys.json" >"$dir/log" 2>&1 &
server=$!
until (: </dev/tcp/127.0.0.1/8333) 2>/dev/null; do
    [ "$SECONDS" -lt 120 ] || { cat "$dir/log"; exit 1; }
    sleep 0.2
done
# With versions, a delete only hides an object.
printf '%s\n' 's3.bucket.create -name archive' 's3.bucket.versioning -name archive -status Enabled' |
    weed -logtostderr shell -master=127.0.0.1:9333
env -i "$1" 8333
