#!/usr/bin/env bash
# Counts the instructions that the leader of three real servers needs for a lone SET of 256 B.
#
#     benches/lone_set.sh SERVER
#
# SERVER is an optimised quorate-kv. Needs valgrind, redis-cli and redis-benchmark.
set -euo pipefail
server=${1:?name an optimised quorate-kv}
sets=3000
# A slow disk would add the turns of timers to the count.
work=$(mktemp -d -p /dev/shm)
pids=()
trap '{ kill -KILL "${pids[@]}" || true; wait; } 2>/dev/null; rm -r "$work"' EXIT
# For the pipes of valgrind.
export TMPDIR=$work

peers=1=127.0.0.1:18301,2=127.0.0.1:18302,3=127.0.0.1:18303
# start ID PROGRAM...
start() {
    "${@:2}" --id "$1" --peers $peers --data "$work/$1" --log error \
        --client-addr "127.0.0.1:1730$1" --peer-addr "127.0.0.1:1830$1" --metrics-addr "127.0.0.1:1930$1" >/dev/null &
    pids+=($!)
}
start 1 valgrind --quiet --tool=callgrind --callgrind-out-file="$work/counts" "$server"
start 2 "$server"
start 3 "$server"

leads() { [[ $(redis-cli -p 17301 info replication 2>&1) == *role:master* ]]; }
take_lead() {
    local until=$((SECONDS + 60))
    until leads; do
        [ $SECONDS -lt $until ] || { echo "the counted server does not get the lead" >&2; exit 1; }
        for port in 17302 17303; do redis-cli -p $port quorate transfer 1 >/dev/null 2>&1 || true; done
        sleep 0.3
    done
}
write() { redis-benchmark -p 17301 -c 1 -t set -d 256 -r 1000 -n "$1" -q >/dev/null 2>&1; }
control() { callgrind_control "$1" "${pids[0]}" >/dev/null 2>&1; }

# Valgrind translates code when it first runs. That takes so long that the leader may lose the lead.
for _ in 1 2; do
    take_lead
    write 1000 || true
done
control --zero
if ! { write $sets && control --dump && leads; }; then
    echo "the counted server has refused a write or lost the lead: run this on an idle machine" >&2
    exit 1
fi
awk -v sets=$sets '/^(totals|summary):/ { printf "%d instructions for a SET\n", $2 / sets; exit }' "$work/counts.1"
