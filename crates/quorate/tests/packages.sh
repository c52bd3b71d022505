#!/bin/bash
# Packages the workspace, except the tutorial and the crates that need an unpublished one, and checks a program that uses them and
# nothing else of the checkout: the example of the facade's page. Beside it, the server with the features that `cargo xtask demo` builds,
# which must cause no warning either.
#
#     crates/quorate/tests/packages.sh [DIRECTORY FOR THE PACKAGES]
set -eu
cd "$(dirname "$0")/../../.."
work=${1:-target/packages}
rm -rf "$work"
mkdir -p "$work/program/src"
# Whoever builds the workspace first has fetched everything.
export CARGO_NET_OFFLINE=true
cargo package --quiet --workspace --exclude quorate-lab --exclude quorate-benches --exclude quorate-tutorial --exclude quorate-jobs --exclude quorate-typed-queue --exclude quorate-stored-data --no-verify --allow-dirty --target-dir "$work/made"
for package in "$work"/made/package/*.crate; do
    # With the present time, or cargo would take a changed file for the former one.
    tar xmzf "$package" -C "$work"
done
cp "$work"/quorate-[0-9]*/examples/counter.rs "$work/program/src/main.rs"
# Cargo warns of a dependency that the program does not name.
echo 'use quorate_kv as _;' >>"$work/program/src/main.rs"
cp Cargo.lock "$work/program"
{
    printf '[package]\nname = "program"\nedition = "2024"\n[workspace]\n[profile.dev]\nlto = "off"\ndebug = "line-tables-only"\n'
    printf '[dependencies]\nquorate = "0.2"\nserde = { version = "1", features = ["derive"] }\n'
    printf 'tokio = { version = "1", features = ["macros", "rt-multi-thread"] }\n'
    printf 'quorate-kv = { version = "0.2", default-features = false, features = ["server"] }\n[patch.crates-io]\n'
    for package in "$work"/quorate-*[0-9]; do
        folder=$(basename "$package")
        printf '%s = { path = "../%s" }\n' "${folder%-*}" "$folder"
    done
} >"$work/program/Cargo.toml"
said=$(cargo check --quiet --manifest-path "$work/program/Cargo.toml" --target-dir target 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }
echo "the packages are complete"
