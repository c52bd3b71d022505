#!/bin/bash
# deploy/check.sh QUORATE_KV: checks the deployment files: the unit, the image, the manifests against their schema, the settings, the
# alert rules, and on a cluster that grows, the command of the pods and the queries of the dashboard.
# Needs systemd-analyze, prometheus, promtool, and python3 with venv.
set -eu
server=$(realpath "$1")
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The program need not be installed for that.
sed "s|/usr/local/bin/quorate-kv|$server|" quorate.service >"$work/quorate.service"
said=$(systemd-analyze verify --man=no --recursive-errors=no "$work/quorate.service" 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }

sed "s|/usr/local/bin/jobq|$server|" ../crates/jobs/deploy/jobq.service >"$work/jobq.service"
said=$(systemd-analyze verify --man=no --recursive-errors=no "$work/jobq.service" 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }

grep -q '^ExecReload=.* -HUP $MAINPID$' quorate.service

# The unit provides each key that the settings name, and also starts without it.
for setting in secret peer-tls-key tls-key; do
    key=$(sed -n "s|^[# ]*$setting = \"/run/credentials/quorate.service/\(.*\)\"|\1|p" member.toml)
    grep -qxF "LoadCredential=$key:/etc/quorate/$key" quorate.service
    grep -q "^SetCredential=$key:." quorate.service
done

# The image gets its defaults only without any setting. Here they are moved to loopback.
grep -qxF '**/target' ../.dockerignore
mkdir "$work/bin"
ln -s "$server" "$work/bin/quorate-kv"
sed -E "s|/data/member|$work/image --peer-addr 127.0.0.1:0|; s|/data/secret|$work/secret|g; s|0.0.0.0:[0-9]+|127.0.0.1:0|g" \
    entrypoint.sh >"$work/entrypoint.sh"
image() { env -i PATH="$work/bin:$PATH" "$@" timeout -s TERM 5 sh "$work/entrypoint.sh" 2>&1 || true; }
said=$(image) && [[ $said == *"ready id=1 "* ]] || { echo "$said"; exit 1; }
[ "$(stat -c %a "$work/secret")" = 600 ]
said=$(image QUORATE_ID=2) && [[ $said == "quorate-kv: "*--data* ]] || { echo "$said"; exit 1; }

promtool check config --lint-fatal prometheus.yaml
promtool test rules alerts-test.yaml

python3 -m venv "$work/python"
"$work/python/bin/pip" -q install --no-compile kubernetes-validate==1.37.0
"$work/python/bin/kubernetes-validate" --strict kubernetes.yaml ../crates/jobs/deploy/kubernetes.yaml

# The settings are taken, but this member is alone and on loopback: it must not dial the hosts that the example names.
sed -e "s|/var/lib/quorate|$work|; s|0.0.0.0:1[78]001|127.0.0.1:0|; s|^seeds = .*|seeds = \"1=127.0.0.1:1\"|" \
    -e "s|^secret = .*|secret = \"$work/secret\"|" \
    -e "s|^address = .*|address = \"127.0.0.1:1\"|" member.toml >"$work/member.toml"
if grep internal "$work/member.toml"; then exit 1; fi
timeout -s TERM 8 "$server" --config "$work/member.toml" --metrics-addr off >"$work/said" 2>"$work/log" || true
grep -q '^ready id=1 ' "$work/said" || { cat "$work/log"; exit 1; }

"$work/python/bin/python" dashboard.py "$server" prometheus
echo "deployment files: all are valid"
