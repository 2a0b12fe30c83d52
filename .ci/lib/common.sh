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
export PATH=$repository/.ci/lib/unoptimised:$CARGO_TARGET_DIR/conda/bin:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin:$PATH
export SINEW_CONTEXT=none # ignore the saved contexts of the user who runs this
static_target=x86_64-unknown-linux-gnu
# The commit of 0.2.0.
last_release=e33996fe
# The directory with the programs of the checked build.
checked=$CARGO_TARGET_DIR/checked/debug
# With these arguments cargo builds test programs, and prints their list for nextest.
list_programs=(nextest list --list-type binaries-only --message-format json)
# That list for the unoptimised tests.
built_tests=$CARGO_TARGET_DIR/tests.json

# cargo_into DIR ARGUMENT...: runs cargo with the dependencies that the tests have compiled, but puts the programs into DIR.
# Otherwise they would replace the programs that the tests are running.
cargo_into() {
  CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR CARGO_TARGET_DIR=$1 cargo "${@:2}"
}

# .ci/run builds the tests once, and then sets SINEW_CI_HAS_TESTS.
build_tests() {
  [ -z "${SINEW_CI_HAS_TESTS:-}" ] || return 0
  need_nextest
  cargo "${list_programs[@]}" --workspace >"$built_tests"
}

# Builds everything that the checks at real rates run; see checked.toml. Selecting the workspace and a test gives the
# dependencies the features that they have in the tests. .ci/run builds it once, and then sets SINEW_CI_IS_BUILT.
build_checked() {
  [ -z "${SINEW_CI_IS_BUILT:-}" ] || return 0
  mkdir -p "$checked"
  cargo_into "${checked%/debug}" build --config "$repository/.ci/lib/checked.toml" --workspace --features sinew-system-tests/root \
    --lib --bin sinew --test system --bench soak --message-format json-render-diagnostics >"$checked/built.json"
}

# executable_in FILE NAME: prints the path of the test or benchmark of this name, from cargo's messages in the file.
executable_in() {
  sed -n "s/.*\"name\":\"$2\".*\"executable\":\"\([^\"]*\)\".*/\1/p" "$1" | grep .
}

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

# conda_tool NAME@VERSION: installs the program from conda-forge unless it is installed. Fails without micromamba.
conda_tool() {
  local name=${1%@*} prefix=$CARGO_TARGET_DIR/conda/$1
  if command -v "$name" >/dev/null; then return; fi

  command -v micromamba >/dev/null &&
    micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "${1/@/=}" &&
    mkdir -p "$CARGO_TARGET_DIR/conda/bin" &&
    ln -sf "$prefix/bin/$name" "$CARGO_TARGET_DIR/conda/bin"
}

need_nextest() {
  conda_tool cargo-nextest@0.9.132 || tool cargo-nextest@0.9.132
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

# Prints the files that the linters of scripts check. They leave out those that are older than they are, also if git has
# seen such a file move since.
linted_files() {
  local unchecked_until=ef1b4b9
  need_commit $unchecked_until
  {
    git ls-tree -r --name-only $unchecked_until | sed 's/^/old\t/'
    git log --topo-order --reverse --find-renames --diff-filter=R --name-status --format= $unchecked_until..HEAD
    git diff --find-renames --diff-filter=R --name-status HEAD
    git ls-files --cached --others --exclude-standard | sed 's/^/now\t/'
  } | awk -F '\t' '
    $1 == "old" { old[$2] }
    $1 ~ /^R/ && $2 in old { old[$3] }
    $1 == "now" && !($2 in old) { print $2 }'
}

# with_release SCRIPT: runs the script with the last release's binary and today's.
with_release() {
  local released
  build_checked
  released=$("$repository/.ci/compatibility" binaries)

  echo "--- $1"
  "$1" "$released" "$checked/sinew" </dev/null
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
