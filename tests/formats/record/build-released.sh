#!/usr/bin/env bash
# Builds each released commit, or those named, from git history into
# target/released/COMMIT/shardline, unless it is there.
# The builds are not optimized: the upgrade tests need their behaviour, not their speed. With
# --release first, they are, and go into COMMIT-release.
set -euo pipefail
cd "$(dirname "$0")/../../.."

profile=debug suffix='' flags=(--config profile.dev.opt-level=0 --config profile.dev.debug=0)
if [ "${1:-}" = --release ]; then
    profile=release suffix=-release flags=(--release)
    shift
fi
[ $# -gt 0 ] || set -- e6da92f 91425739
for commit; do
    out=$PWD/target/released/$commit$suffix
    [ -x "$out/shardline" ] && continue
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "commit $commit is not in this clone: run git fetch --unshallow" >&2
        exit 4
    fi
    mkdir -p "$out/source"
    git archive "$commit" | tar -x -C "$out/source"
    env -C "$out/source" -u RUSTC_WORKSPACE_WRAPPER -u CARGO_TARGET_DIR CARGO_INCREMENTAL=0 \
        cargo build --locked "${flags[@]}" -p shardline-console
    mv "$out/source/target/$profile/shardline" "$out/shardline"
done
