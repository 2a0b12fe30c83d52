# shellcheck shell=bash
# Shared by the scripts in .ci: the build environment, a scratch directory and helper functions.
set -euo pipefail
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

export CARGO_TARGET_DIR=${SINEW_CI_TARGET:-${HOME:-/root}/.cache/sinew-ci/target}
# Cargo goes by file times, and would take the products of another clone, with that clone's paths, for this one's.
if [ "$(cat "$CARGO_TARGET_DIR/clone" 2>/dev/null)" != "$repository" ]; then
  rm -rf "$CARGO_TARGET_DIR"/{,*/}{debug,release}/.fingerprint/sinew*
  mkdir -p "$CARGO_TARGET_DIR" && echo "$repository" >"$CARGO_TARGET_DIR/clone"
fi
export CARGO_TERM_COLOR=never GIT_TERMINAL_PROMPT=0
# CI checks that a release installs and works, not how fast it is, so it is built without optimisation.
export CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16
export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_STRIP=none
# Packages too, so that they share their compiled crates with the installs from source.
export PACKAGING_PROFILE=release
export PATH=$repository/.ci/lib/unoptimised:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin:$PATH
export SINEW_CONTEXT=none # ignore the saved contexts of the user who runs this
static_target=x86_64-unknown-linux-gnu
# The commits of 0.1.0, 0.1.1 and 0.1.2, and that of 0.1.3.
older_releases=(c45bf61 ef1b4b9 b4de42d5)
last_release=32a112e0

# like_release COMMAND...: runs it with the target and the flags of packaging/release, so that cargo reuses its dependencies.
# An empty RUSTFLAGS overrides the flags of .cargo/config.toml, which are for the tests.
like_release() {
  RUSTFLAGS='' CARGO_BUILD_TARGET=$static_target "$@"
}

fail() {
  echo "$*" >&2
  exit 1
}

# wait_for SECONDS COMMAND...: retries until it succeeds.
wait_for() {
  local until=$((SECONDS + $1))
  shift
  until "$@"; do
    [ $SECONDS -lt $until ] || return 1
    sleep 0.1
  done
}

# apt_install PACKAGE...: waits if another step is installing packages.
apt_install() {
  [ $# -gt 0 ] || return 0
  wait_for 60 apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install -y -qq --no-install-recommends "$@"
}

# tool CRATE@VERSION: installs it unless it is installed.
tool() {
  command -v "${1%@*}" >/dev/null || env -u CARGO_TARGET_DIR cargo install --locked --quiet "$1"
}

# Starts a private Docker daemon if none is running. Call it in a subshell: the daemon ends with that shell.
need_dockerd() {
  command -v docker >/dev/null && command -v dockerd >/dev/null || apt_install docker.io
  if docker info >/dev/null 2>&1; then return; fi
  export DOCKER_HOST=unix://$scratch/docker.sock
  dockerd --host "$DOCKER_HOST" --data-root "$scratch/docker" --exec-root "$scratch/docker-run" \
    --pidfile "$scratch/docker.pid" >"$scratch/docker.log" 2>&1 &
  # shellcheck disable=SC2064 # expand the process id now
  trap "kill $! 2>/dev/null && wait $! 2>/dev/null || true" EXIT
  wait_for 30 docker info >/dev/null 2>&1 || fail "$(tail -n 40 "$scratch/docker.log")"
}

# need_commit COMMIT
need_commit() {
  git -C "$repository" cat-file -e "$1^{commit}" || fail "this clone lacks the commit $1; run: git fetch --unshallow"
}

# commit_work_tree DIR: makes a repository of the work tree, so that installs from git test uncommitted changes too.
commit_work_tree() {
  mkdir -p "$1"
  git -C "$repository" ls-files -z --cached --others --exclude-standard |
    tar -C "$repository" --create --null --ignore-failed-read --files-from=- | tar -C "$1" --extract --touch
  git -C "$1" init --quiet
  git -C "$1" add --all
  git -C "$1" -c user.name=CI -c user.email=ci@localhost commit --quiet --no-gpg-sign --message 'Work tree'
}
