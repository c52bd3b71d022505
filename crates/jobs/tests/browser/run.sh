#!/bin/sh
# run.sh PROGRAM [DIRECTORY]: uses the page of the service in the `chromium` on the path. PROGRAM is
# a built jobq. DIRECTORY gets wide and narrow screenshots.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
TEST="$here/page.js" exec "$here/../../../../benches/netsim/tests/browser/run.sh" "$@"
