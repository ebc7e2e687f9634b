#!/bin/sh
# Installs the static executable of a release of Quorate, once its checksum is verified.
#
#   sh install.sh [--prefix DIR] [--from URL]
#
#   --prefix DIR   writes DIR/bin/quorate, and the licences to DIR/share/doc/quorate; /usr/local for root, otherwise ~/.local
#   --from URL     the folder with the release's files; by default that of the release which this script belongs to
set -eu

fail() { echo "install.sh: $1" >&2; exit 1; }

download() { # name
  if command -v curl >/dev/null; then
    curl --fail --silent --show-error --location --connect-timeout 30 --speed-time 60 --output "$scratch/$1" "$from/$1"
  else
    wget --quiet --timeout 60 --tries 2 --output-document "$scratch/$1" "$from/$1"
  fi || fail "cannot download $from/$1"
}

# A function, so that a shell which reads from a pipe runs nothing of a download that was cut short.
main() {
  # scripts/release fills this in.
  from=''
  if [ "$(id -u)" = 0 ]; then prefix=/usr/local; else prefix=$HOME/.local; fi
  while [ $# -gt 0 ]; do
    case $1 in
      --prefix) prefix=${2:?needs a directory} ;;
      --from) from=${2:?needs a URL} ;;
      *) echo "usage: sh install.sh [--prefix DIR] [--from URL]" >&2; exit 2 ;;
    esac
    shift 2
  done
  [ -n "$from" ] || fail "this copy belongs to no release; give --from URL"
  command -v curl >/dev/null || command -v wget >/dev/null || fail "please install curl or wget"
  case $(uname -sm) in
    'Linux x86_64' | 'Linux aarch64') archive=quorate-$(uname -m)-linux.tar.gz ;;
    *) fail "there is no download for $(uname -sm); build Quorate with cargo, or use its container image" ;;
  esac

  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  download SHA256SUMS
  download "$archive"
  found=$(sha256sum <"$scratch/$archive" | cut -c-64)
  grep -qxF "$found  $archive" "$scratch/SHA256SUMS" || fail "the checksum of $archive is not the one in SHA256SUMS; nothing was installed"

  tar -xzf "$scratch/$archive" -C "$scratch"
  mkdir -p "$prefix/bin" "$prefix/share/doc/quorate" || fail "cannot write to $prefix; give another --prefix"
  install -m 644 "$scratch"/LICENSE-* "$scratch/THIRD-PARTY-NOTICES" "$prefix/share/doc/quorate"
  # Renamed into place, so that a node which starts meanwhile finds a whole file.
  install -m 755 "$scratch/quorate" "$prefix/bin/quorate.new"
  mv -f "$prefix/bin/quorate.new" "$prefix/bin/quorate"
  echo "installed $("$prefix/bin/quorate" --version) as $prefix/bin/quorate"
  case :$PATH: in *:"$prefix/bin":*) ;; *) echo "add $prefix/bin to your PATH" ;; esac
}

main "$@"
