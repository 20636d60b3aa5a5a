#!/usr/bin/env bash
# A release in target/package: an archive, a Debian package, and their checksums. `make package` builds the program
# first; PROGRAM names another.
set -euo pipefail
cd "$(dirname "$0")/../.."

program=${PROGRAM:-target/release/shardline}
version=$("$program" version | cut -d' ' -f2)
machine=$(uname -m)
out=target/package
rm -rf "$out"

# What is in both.
tree=$out/tree
install -D -m 755 "$program" "$tree/usr/bin/shardline"
strip --strip-debug "$tree/usr/bin/shardline"
"$program" manual "$tree/usr/share/man/man1"
gzip -9 -n "$tree"/usr/share/man/man1/*
install -d "$tree/usr/share/bash-completion/completions" "$tree/usr/share/zsh/vendor-completions" "$tree/usr/share/doc/shardline"
"$program" completion bash >"$tree/usr/share/bash-completion/completions/shardline"
"$program" completion zsh >"$tree/usr/share/zsh/vendor-completions/_shardline"
cp -r README.md CHANGELOG.md docs console/packaging/{grafana-dashboard.json,prometheus-rules.yaml} "$tree/usr/share/doc/shardline/"
cp LICENSE "$tree/usr/share/doc/shardline/copyright"

# The archive: the program beside its documentation, to be unpacked and run anywhere.
name=shardline-$version-linux-$machine
install -d "$out/$name"
cp "$tree/usr/bin/shardline" "$out/$name/"
cp -r "$tree/usr/share/doc/shardline/." "$out/$name/"
cp console/packaging/cluster.yaml "$out/$name/"
tar -C "$out" --owner=0 --group=0 -czf "$out/$name.tar.gz" "$name"
rm -r "${out:?}/$name"

# The package, with a unit for a cluster that is whole on one machine.
install -D -m 644 console/packaging/shardline.service "$tree/lib/systemd/system/shardline.service"
install -d "$tree/DEBIAN"
# The newest glibc symbol version that the binary uses.
libc=$(objdump -T "$program" | grep -o 'GLIBC_[0-9.]*' | cut -d_ -f2 | sort -V | tail -1)
sed -e "s/@VERSION@/$version/" -e "s/@MACHINE@/$(dpkg --print-architecture)/" \
    -e "s/@LIBC@/$libc/" -e "s/@SIZE@/$(du -sk "$tree/usr" | cut -f1)/" console/packaging/control >"$tree/DEBIAN/control"
dpkg-deb --root-owner-group --build "$tree" "$out" >/dev/null
rm -r "$tree"

cd "$out"
sha256sum -- * >SHA256SUMS
ls -l
