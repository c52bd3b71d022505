#!/bin/sh
# run.sh PROGRAM [DIRECTORY]: plays the page of `cargo xtask play` in the `chromium` on the path. PROGRAM is a built quorate-netsim.
# DIRECTORY gets a wide and a narrow screenshot of each scene. Takes a few minutes, and the network for the first install.
# TEST names the script of another page.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$here/package.json" "$work"
npm install --prefix "$work" --silent --no-audit --no-fund --ignore-scripts
NODE_PATH="$work/node_modules" node "${TEST:-$here/play.js}" "$(command -v chromium)" "$@"
