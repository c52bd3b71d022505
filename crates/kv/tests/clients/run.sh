#!/bin/sh
# run.sh SERVER: tests the server binary with unmodified client libraries. Takes about 40 s, and the network for the first install.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement "$here/requirements.txt"
cp "$here/package.json" "$work"
npm install --prefix "$work" --silent --no-audit --no-fund
export NODE_PATH="$work/node_modules"
"$work/venv/bin/python" "$here/redis_py.py" "$1"
"$work/venv/bin/python" -B "$here/shards.py" "$1"
