#!/bin/bash
# deploy/image.sh DIRECTORY: carries out the steps of the Dockerfile in a Debian made by debootstrap, and starts the server that
# results. Needs no Docker, but root and this host's Rust toolchain. The directory must be new.
set -euo pipefail
work=$(realpath -m "$1")
cd "$(dirname "$0")/.."
mkdir "$work"
command -v debootstrap >/dev/null || { apt-get -qq update && apt-get -qq install -y debootstrap; } >/dev/null
debootstrap --variant=minbase bookworm "$work/debian" >/dev/null

mounted=()
trap 'for place in "${mounted[@]}"; do umount "$place"; done' EXIT
run() {
    chroot --userspec="$user" "$root" env -i DEBIAN_FRONTEND=noninteractive PATH=/usr/local/bin:/usr/bin:/bin:/rust/bin "$@"
}

while read -r -u 3 instruction words; do
    case $instruction in
    FROM)
        read -r image _ stage <<<"$words"
        root=$work/${stage:-image} directory=/ user=0:0
        cp -a "$work/debian" "$root"
        mount -t proc proc "$root/proc"
        mounted+=("$root/proc")
        if [[ $image == rust:* ]]; then
            cp /etc/resolv.conf "$root/etc"
            run apt-get -qq update
            run apt-get -qq install -y --no-install-recommends ca-certificates gcc libc6-dev >/dev/null
            mkdir "$root/rust"
            mount --bind "$(rustc --print sysroot)" "$root/rust"
            mounted+=("$root/rust")
            # What this host has fetched need not be fetched again.
            mkdir "$root/cargo"
            cp -r "${CARGO_HOME:-$HOME/.cargo}/registry" "$root/cargo"
        fi
        ;;
    WORKDIR) directory=$words && mkdir -p "$root$directory" ;;
    COPY)
        if [[ $words == --from=* ]]; then
            read -r from source target <<<"$words"
            cp "$work/${from#--from=}$source" "$root$target"
        else
            tar c --exclude-from=<(sed 's|^\*\*/||' .dockerignore) . | tar x -C "$root$directory"
        fi
        ;;
    # The steps are tested, and not the compiler: without optimisation they take a third of the time.
    RUN) run CARGO_HOME=/cargo CARGO_PROFILE_RELEASE_OPT_LEVEL=0 sh -ec "cd $directory; $words" ;;
    USER) user=$words ;;
    ENTRYPOINT) read -r -a program <<<"$(tr -d '[]",' <<<"$words")" ;;
    VOLUME | EXPOSE | '#' | '') ;;
    *) echo "deploy/image.sh does not know $instruction" && exit 1 ;;
    esac
done 3<deploy/Dockerfile

# As in a container, it has a network of its own.
said=$(unshare --net chroot --userspec="$user" "$root" env -i PATH=/usr/local/bin:/usr/bin:/bin \
    timeout -s TERM 3 "${program[@]}" 2>"$work/log" || true)
[[ $said == "ready id=1 "* ]] || { cat "$work/log"; exit 1; }
echo "the image starts: $said"
