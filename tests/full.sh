#!/usr/bin/env bash
# Runs `make test-PART` for each named part that has not passed on this commit, and continues after
# a failure. A pass is a file in target/test-passed/COMMIT; delete it to run the part again. With
# uncommitted changes, or variables that change the tests, every part runs and none is recorded.
set -uo pipefail

# Prints the commit that the tree is, if any.
commit() {
    local changes
    # `make -n` and its like run no test.
    [[ ${MAKEFLAGS:-} =~ ^[[:alpha:]]*[nqti] ]] && return
    [ -z "$(compgen -e SHARDLINE_ | grep -vx SHARDLINE_KEEP)${UPDATE_EXPECT:-}" ] &&
        changes=$(git status --porcelain --untracked-files=normal) && [ -z "$changes" ] &&
        git rev-parse HEAD
}

failed=()
for part; do
    before=$(commit)
    passed=target/test-passed/$before
    if [ -n "$before" ] && [ -e "$passed/$part" ]; then
        echo "test-$part: already passed on this commit"
    elif ! "${MAKE:-make}" -j1 "test-$part"; then
        failed+=("test-$part")
    elif [ -n "$before" ] && [ "$(commit)" = "$before" ]; then
        mkdir -p "$passed" && touch "$passed/$part"
    else
        echo "test-$part: not recorded, because the tree or the environment is modified"
    fi
done
if [ ${#failed[@]} -gt 0 ]; then
    echo "failed: ${failed[*]}" >&2
    exit 1
fi
