#!/bin/sh
# run.sh PROGRAM [DIRECTORY]: watches the page of a cluster in the `chromium` on the path. PROGRAM is
# the example `heal`, built with the feature `metrics`. DIRECTORY gets wide and narrow screenshots.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
TEST="$here/cluster.js" exec "$here/../../../../benches/netsim/tests/browser/run.sh" "$@"
