#!/usr/bin/env bash
# Builds tests for Windows and runs them under Wine: those of the journal and the node, or those that the arguments of `cargo test` select.
#
# Needs Wine, MinGW (Debian: wine wine64 gcc-mingw-w64-x86-64-win32), and `rustup target add x86_64-pc-windows-gnu` or the component rust-src.
set -euo pipefail
cd "$(dirname "$0")/.."

target=x86_64-pc-windows-gnu
work=$PWD/target/wine
[ $# -gt 0 ] || set -- -p quorate-journal -p quorate-node -p quorate --features quorate/metrics,quorate/tls
[ -z "${CROSS_RUST:-}" ] || PATH=$CROSS_RUST/bin:$PATH
for program in wine x86_64-w64-mingw32-gcc; do
    command -v $program >/dev/null || { echo "$program is missing: see docs/internals/testing.md" >&2; exit 1; }
done
mkdir -p "$work/lib"

flags=(--locked --target "$target" --target-dir "$work" --lib --tests --no-fail-fast)
if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
    startup=$(rustc --print sysroot)/lib/rustlib/src/rust/library/rtstartup
    [ -d "$startup" ] || { echo "missing: rustup target add $target" >&2; exit 1; }
    export RUSTC_BOOTSTRAP=1
    # Cargo builds the standard library without these two objects.
    for object in rsbegin rsend; do
        rustc --target $target --emit obj -o "$work/lib/$object.o" "$startup/$object.rs"
    done
    export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS="-L $work/lib"
    flags+=(-Zbuild-std)
fi

# The standard library draws random numbers from a function that Wine 8.0 lacks.
x86_64-w64-mingw32-gcc -shared -o "$work/lib/bcryptprimitives.dll" -x c - -lbcrypt <<'C'
#include <windows.h>
#include <bcrypt.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T count) {
    return BCryptGenRandom(NULL, bytes, (ULONG)count, BCRYPT_USE_SYSTEM_PREFERRED_RNG) == 0;
}
C

export WINEPREFIX=$work/prefix WINEPATH=$work/lib WINEDEBUG=-all CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine
# No downloads of Mono and Gecko, no entries in the user's menu, and no access to devices.
export WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe,mountmgr.sys,winebus.sys='
# All sockets go through one process of Wine, so tests that run together miss their deadlines.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-1}
cargo test "${flags[@]}" "$@"
