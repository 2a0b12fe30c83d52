# shellcheck shell=bash disable=SC2154 # `mode` is set by .ci/run
# Decides which slow steps of .ci/run are due. When one passes, a hash of the files that it covers is kept in the build
# directory. The step is due unless that hash is there and still matches. So no branch, file time or clone's path matters.

# The slow steps, and the files whose faults only they would find. Paths are git pathspecs.
declare -A covers=(
  ['system tests']='tests/system tests/harness Dockerfile docker-compose.yml crates/base/link/src crates/base/connection/src
    crates/mesh/overlay/src crates/mesh/membership/src crates/gateway/peers/src crates/client/src crates/storage/store/src crates/storage/replica/src'
  ['dashboard in a browser']='tests/browser examples/wall crates/monitoring crates/node/src/live
    crates/node/src/snapshots.rs'
  ['console in a browser']='tests/browser crates/monitoring/console/web crates/adapters/protocols/src/http crates/adapters/protocols/src/survey docs/guides/web.md'
  ['login in a browser']='tests/browser examples/login crates/gateway/peers/src/access'
  ['OpenAPI description']='.ci/http crates/adapters/protocols/src/http crates/adapters/protocols/src/survey'
  ['alerts fire and clear']='docs/operating/prometheus crates/monitoring/observe/src crates/node/src/metrics.rs crates/node/src/health'
  ['exits of Python programs']='.ci/wheel python/sinew python/src python/tests/test_process.py'
  ['soak']='benches/soak benches/soak.rs benches/suite crates/messaging/pubsub/src crates/messaging/services/src crates/gateway/peers/src'
  ['benchmark with embedded nodes']='benches/compare benches/suite node/src/commands/bench crates/base/link/src/memory.rs'
  ['instructions of the hot paths']='benches/instructions benches/hot-paths crates/base/topic/src crates/base/wire/src crates/base/core/src
    crates/messaging/pubsub/src'
  ['fuzz targets']="fuzz crates/gateway/peers/src/access/tokens/jwt.rs $(sed -n 's#.*path = "\.\./\(crates/[a-z/]*\)".*#\1#p' fuzz/Cargo.toml)"
  ['access under faults']='.ci/access benches/suite crates/base/access/src crates/gateway/peers/src/access crates/node/src/access
    node/src/operator'
  ['compatibility: older programs']='.ci/compatibility crates/client/src crates/node/src/lib.rs crates/node/src/config'
  ['compatibility: older nodes']='.ci/compatibility .ci/mixed-versions .ci/mixed-leaves .ci/rolling-upgrade crates/base crates/mesh crates/gateway crates/storage
    crates/sites crates/node/src/retained'
  ['install: packages']='.ci/install packaging docs/operating/systemd'
  ['install: crates and git']='.ci/from-source *Cargo.toml README.md LICENSE-*'
  ['install: pip from source']='.ci/wheel packaging/wheel packaging/notices packaging/protobuf-build python/pyproject.toml *Cargo.toml'
)
covered_by_all='.cargo .ci/run .ci/lib Cargo.toml Cargo.lock'
passes=$CARGO_TARGET_DIR/passed

# hash_of PATHSPECS: of the compiler's version and of the names and contents of these files, uncommitted ones too. Fails
# if a pathspec matches nothing, so that a renamed file cannot drop out unnoticed.
hash_of() {
  local paths
  read -r -d '' -a paths <<<"$1" || true
  git ls-files -z --cached --others --exclude-standard --error-unmatch -- "${paths[@]}" >"$scratch/covered" &&
    { rustc --version && LC_ALL=C sort -zu "$scratch/covered" | xargs -0 sha256sum; } | sha256sum
}

# Taken before the first step, so that a file that is edited during the run does not count as checked.
declare -A hashes
for name in "${!covers[@]}"; do
  hashes[$name]=$(hash_of "${covers[$name]} $covered_by_all") || hashes[$name]=''
done

is_due() {
  [ "$mode" = all ] || [ -z "${hashes[$1]:-}" ] || [ "$(cat "$passes/$1" 2>/dev/null)" != "${hashes[$1]}" ]
}

forget_pass() {
  rm -f "$passes/$1"
}

record_pass() {
  [ -n "${hashes[$1]:-}" ] || return 0
  mkdir -p "$passes"
  echo "${hashes[$1]}" >"$passes/$1"
}

list_slow_steps() {
  local name
  for name in "${!covers[@]}"; do
    if is_due "$name"; then echo "due        $name"; else echo "unchanged  $name"; fi
  done | sort
}
