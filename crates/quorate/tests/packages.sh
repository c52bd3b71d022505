#!/bin/bash
# Makes the packages for crates.io, and checks a program that uses them and nothing else of the checkout: the example of the
# facade's page. Beside it, the server with the features that `cargo xtask demo` builds, which must cause no warning either.
#
#     crates/quorate/tests/packages.sh [DIRECTORY FOR THE PACKAGES]
set -eu
cd "$(dirname "$0")/../../.."
work=${1:-target/packages}
rm -rf "$work"
mkdir -p "$work/program/src"
private=$(grep -l '^publish = false' crates/*/Cargo.toml benches/Cargo.toml benches/load/Cargo.toml xtask/Cargo.toml)
# shellcheck disable=SC2086 # One file a word.
excluded=$(sed -n 's/^name = "\(quorate.*\|xtask\)"$/--exclude \1/p' $private)
# Whoever builds the workspace first has fetched everything.
export CARGO_NET_OFFLINE=true
# shellcheck disable=SC2086 # One argument a word.
cargo package --quiet --workspace $excluded --no-verify --allow-dirty --target-dir "$work/made"
for package in "$work"/made/package/*.crate; do
    # With the present time, or cargo would take a changed file for the former one.
    tar xmzf "$package" -C "$work"
done
cp "$work"/quorate-[0-9]*/examples/counter.rs "$work/program/src/main.rs"
cp Cargo.lock "$work/program"
{
    printf '[package]\nname = "program"\nedition = "2024"\n[workspace]\n[profile.dev]\nlto = "off"\ndebug = "line-tables-only"\n'
    printf '[dependencies]\nquorate = "0.1"\nserde = { version = "1", features = ["derive"] }\n'
    printf 'tokio = { version = "1", features = ["macros", "rt-multi-thread"] }\n'
    printf 'quorate-kv = { version = "0.1", default-features = false, features = ["server"] }\n[patch.crates-io]\n'
    for package in "$work"/quorate-*[0-9]; do
        folder=$(basename "$package")
        printf '%s = { path = "../%s" }\n' "${folder%-*}" "$folder"
    done
} >"$work/program/Cargo.toml"
python3 - <<'END'
"""Checks that no dependency of a package needs a later version of Rust than the package says."""
import json, subprocess, sys

filtered = ["--format-version=1", "--filter-platform=x86_64-unknown-linux-gnu"]
found = json.loads(subprocess.check_output(["cargo", "metadata", *filtered]))
packages = {package["id"]: package for package in found["packages"]}
needs = {node["id"]: node["deps"] for node in found["resolve"]["nodes"]}

def rust(id):
    version = packages[id]["rust_version"] or "1.0"
    return [int(part) for part in version.split(".")][:2]

late = set()
for own, package in packages.items():
    if package["source"] or package["publish"] == []:
        continue
    seen, todo = set(), [own]
    while todo:
        for need in needs[todo.pop()]:
            if need["pkg"] not in seen and any(kind["kind"] != "dev" for kind in need["dep_kinds"]):
                seen.add(need["pkg"])
                todo.append(need["pkg"])
    late |= {f"{package['name']}: {packages[id]['name']} needs Rust {rust(id)}" for id in seen if rust(id) > rust(own)}
sys.exit("\n".join(sorted(late)) or 0)
END
said=$(cargo check --quiet --manifest-path "$work/program/Cargo.toml" --target-dir target 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }
echo "the packages are complete"
