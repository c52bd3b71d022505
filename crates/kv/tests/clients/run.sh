#!/bin/sh
# run.sh [--all] SERVER: tests the server binary with unmodified client libraries. Takes about a minute, and the network for the first install.
# --all adds node-redis and valkey-glide.
set -eu
packages=--omit=dev clients=ioredis
if [ "$1" = --all ]; then
    packages=--include=dev clients="ioredis node-redis glide"
    shift
fi
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/venv"
"$work/venv/bin/pip" install --quiet --no-compile --disable-pip-version-check --requirement "$here/requirements.txt"
cp "$here/package.json" "$work"
npm install --prefix "$work" --silent --no-audit --no-fund --ignore-scripts $packages
export NODE_PATH="$work/node_modules"
"$work/venv/bin/python" "$here/redis_py.py" "$1"
"$work/venv/bin/python" -B "$here/shards.py" "$1" $clients
