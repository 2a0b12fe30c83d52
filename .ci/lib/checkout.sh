# shellcheck shell=bash
# A CI service clones anew for each run. Cargo goes by paths and file times, and would compile every crate again.

# run_in_lasting_checkout ARGUMENT...: with CI set, goes on with the same commit in a checkout beside the build directory,
# where only the files that have changed are new. Returns if this is that checkout, or has uncommitted changes.
run_in_lasting_checkout() {
  local clone checkout
  clone=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
  checkout=$(realpath -m "${SINEW_CI_TARGET:-${HOME:-/root}/.cache/sinew-ci/target}")-checkout
  [ -n "${CI:-}" ] && [ "$clone" != "$checkout" ] && command -v git >/dev/null || return 0
  [ -z "$(git -C "$clone" status --porcelain 2>&1)" ] || return 0

  git init --quiet "$checkout" &&
    git -C "$checkout" fetch --quiet --update-shallow "$clone" HEAD &&
    git -C "$checkout" checkout --quiet --force --detach FETCH_HEAD &&
    git -C "$checkout" clean --quiet --force -d || return 0

  echo "checking $(git -C "$checkout" rev-parse --short HEAD) in $checkout"
  exec bash "$checkout/.ci/run" "$@"
}
