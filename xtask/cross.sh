#!/usr/bin/env bash
# Checks that the workspace compiles for other systems. Nothing is linked or run, and no C is compiled.
#
#     xtask/cross.sh           checks
#     xtask/cross.sh --probe   fails if a target is missing
#
# A target needs its standard library (`rustup target add`), or the source of that (`rustup component add rust-src`).
# If CROSS_RUST names a directory, the Rust in it is used instead. If it is missing, micromamba installs the newest.
set -euo pipefail
cd "$(dirname "$0")/.."

macos=aarch64-apple-darwin windows=x86_64-pc-windows-msvc wasm=wasm32-unknown-unknown bare=thumbv7em-none-eabihf
prefix=${CROSS_RUST:-}

if [ -n "$prefix" ]; then
    if [ ! -x "$prefix/bin/cargo" ]; then
        [ "${1:-}" != --probe ] || exec micromamba --version
        packages=(rust rust-src "rust-std-$(rustc --print host-tuple)" "rust-std-$windows" "rust-std-$wasm")
        # Its dependencies are a second C compiler.
        micromamba create --yes --quiet --no-deps --prefix "$prefix" --channel conda-forge "${packages[@]}"
    fi
    PATH=$prefix/bin:$PATH
    # conda-forge gets a version of Rust some time after its release. An earlier one has these features as unstable.
    required=$(sed -n 's/^rust-version = "1\.\(.*\)"/\1/p' Cargo.toml)
    if [ "$(rustc --version | cut -d. -f2)" -lt "$required" ]; then
        export RUSTC_BOOTSTRAP=1
        export RUSTFLAGS="-Zcrate-attr=feature(result_option_map_or_default,uint_bit_width) -Aunused_features -Aduplicate_features"
    fi
fi

is_installed() { [ -d "$(rustc --print target-libdir --target "$1")" ]; }
for target in $macos $windows $wasm $bare; do
    is_installed "$target" && continue
    [ -d "$(rustc --print sysroot)/lib/rustlib/src/rust/library" ] || { echo "missing: rustup target add $target" >&2; exit 1; }
    # For -Zbuild-std. It is set for all targets, because build scripts run again when it changes.
    export RUSTC_BOOTSTRAP=1
done
[ "${1:-}" != --probe ] || exit 0

# check "TARGETS" "PARTS OF THE STANDARD LIBRARY" ARGUMENTS...
check() {
    local targets=$1 std=$2 flags=() target library said
    shift 2
    for target in $targets; do
        flags+=(--target "$target")
        is_installed "$target" || flags+=("-Zbuild-std=$std" -Zbuild-std-features=)
        # These settings replace the build scripts that compile C.
        for library in lua mimalloc "$(sed -n '/^name = "ring"/{n;s/version = "\(.*\)"/ring_core_\1_/;s/\./_/g;p;}' Cargo.lock)"; do
            flags+=(--config "target.$target.$library.rustc-link-lib=[]")
        done
    done
    said=$(cargo check --quiet --locked --ignore-rust-version --target-dir target/cross "${flags[@]}" "$@" 2>&1) || { echo "$said"; exit 1; }
    # Each version of Rust has warnings of its own, so they fail only with the Rust that CI installs.
    [ -z "$said" ] || { echo "$said"; [ -z "$prefix" ]; }
    echo "ok after $SECONDS s: $targets"
}

rustc --version
# All features that users have. One list for both systems lets them share the macros.
features=quorate/tls,quorate/metrics,quorate-kv/default,quorate-sim/default
with_sqlite=(--exclude quorate-sqlite --exclude quorate-benches --exclude quorate-runtime-sim --exclude quorate-stored-data)
programs=(--workspace "${with_sqlite[@]}" --no-default-features --features "$features")
pure=(-p quorate-core -p quorate-raft -p quorate-paxos -p quorate-primary-backup -p quorate-replica -p quorate-replication -p quorate-switch)
# The bindings of SQLite come from the script that compiles its C, so it is checked only for this system.
check "$(rustc --print host-tuple)" std -p quorate-sqlite
check $macos std "${programs[@]}"
check $windows std "${programs[@]}" --exclude quorate-lab --exclude quorate-load --lib --bin xtask
check $wasm core,alloc "${pure[@]}"
check $bare core,alloc "${pure[@]}"
