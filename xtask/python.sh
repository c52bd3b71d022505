#!/bin/sh
# Checks the format, the lints and the types of Python programs. Needs python3 with venv.
set -eu
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" -q install --no-compile ruff==0.17.9 mypy==2.5.0

set -- crates/jobs benches/restate
"$work/bin/ruff" format --no-cache --line-length 100 --exclude '*.md' --check "$@"
"$work/bin/ruff" check --no-cache --line-length 100 --target-version py311 "$@"
"$work/bin/mypy" --cache-dir "$work/cache" --strict "$@"
