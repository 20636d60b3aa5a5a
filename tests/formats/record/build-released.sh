#!/usr/bin/env bash
# Builds the released commit from git history into target/released/shardline, unless it is there.
# The build is not optimized: the upgrade tests need its behaviour, not its speed.
set -euo pipefail
cd "$(dirname "$0")/../../.."

commit=e6da92f
out=$PWD/target/released
[ -x "$out/shardline" ] && exit 0
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "commit $commit is not in this clone: run git fetch --unshallow" >&2
    exit 4
fi
mkdir -p "$out/source"
git archive $commit | tar -x -C "$out/source"
cd "$out/source"
env -u RUSTC_WORKSPACE_WRAPPER -u CARGO_TARGET_DIR CARGO_INCREMENTAL=0 cargo build --locked \
    --config profile.dev.opt-level=0 --config profile.dev.debug=0 -p shardline-console
cp target/debug/shardline "$out/shardline"
