# shellcheck shell=bash disable=SC2154 # `mode`, `product` and `scratch` are set by the script that includes this one
# Decides which steps of .ci/run are due. When a step passes, two hashes are kept in the build directory:
#
# - The narrow hash is that of the files whose faults only this step would find. A slow step is skipped while it matches.
# - The wide hash is that of all files, except that a slow step leaves out the pages that it does not cover. With
#   --release, any step is skipped while it matches.

manual_check='.ci/compatibility tests/compatibility'

# The slow steps, and the files of their narrow hashes. Paths are git pathspecs.
declare -A covers=(
  ['system tests']='tests/system tests/harness Dockerfile docker-compose.yml crates/base/link/src crates/base/connection/src
    crates/mesh/join/src crates/mesh/overlay/src crates/mesh/membership/src crates/gateway/admission/src crates/gateway/peers/src crates/client/src crates/storage/store/src crates/storage/replica/src
    crates/base/access/src crates/monitoring/observe/src crates/node/src node/src tests/end_to_end/access/stored
    :(glob)crates/messaging/*/src/** crates/base/wire/src crates/base/core/src'
  ['dashboard in a browser']='tests/browser examples/wall typescript/src typescript/compile.js typescript/short-names.js crates/monitoring crates/node/src/live
    crates/node/src/snapshots.rs'
  ['console in a browser']='tests/browser crates/monitoring/console/web crates/adapters/protocols/src/http crates/gateway/survey/src'
  ['login in a browser']='tests/browser examples/login typescript/src typescript/compile.js typescript/short-names.js crates/gateway/admission/src crates/gateway/peers/src/access'
  ['TypeScript in a browser']='tests/browser typescript/src typescript/compile.js typescript/short-names.js typescript/package.json crates/gateway/peers/src/accept
    crates/adapters/protocols/src/http'
  ['OpenAPI description']='.ci/http crates/adapters/protocols/src/http crates/gateway/survey/src tests/generated node/src/commands/openapi.rs
    python/sinew/_schema.py'
  ['alerts fire and clear']='docs/operating/prometheus crates/monitoring/observe/src crates/node/src/metrics.rs crates/node/src/health'
  ['exits of Python programs']='.ci/wheel python/sinew python/src python/tests/test_process.py'
  ['application hosts']='.ci/hosts tests/hosts python/sinew python/src .ci/nextjs tests/nextjs typescript/src typescript/package.json
    typescript/compile.js typescript/short-names.js docs/guides/typescript.md'
  ['soak']='benches/load/soak benches/drivers/soak.rs benches/suite crates/messaging/pubsub/src crates/messaging/services/src crates/mesh/join/src crates/gateway/admission/src crates/gateway/peers/src'
  ['benchmark with embedded nodes']='benches/messages/compare benches/suite node/src/commands/bench crates/base/link/src/memory.rs'
  ['access under faults']='.ci/access benches/suite crates/base/access/src crates/mesh/join/src crates/gateway/admission/src crates/gateway/peers/src/access crates/node/src/access
    node/src/operator'
  ['promises']="$product $checker"
  ['field set-up']="$product $checker tests/promises/peers/suspend.c"
  ['ordinary days']="$product $checker"
  ['compatibility: Rust']="$product $manual_check"
  ['compatibility: examples']="$product $manual_check examples/tests tests/harness"
  ['compatibility: web pages']="$manual_check tests/browser examples/wall examples/login typescript/src crates/gateway/admission/src crates/gateway/peers/src/access"
  ['compatibility: mixed versions']="$product .ci/compatibility .ci/mixed-* benches/suite"
  ['compatibility: stored data']="$product .ci/compatibility .ci/rolling-upgrade tests/clients/data"
)
covered_by_all='.cargo .ci/run .ci/lib :!.ci/lib/fault-runs Cargo.toml Cargo.lock'
passes=$CARGO_TARGET_DIR/passed

# Taken before the first step, so that a file that is edited during the run does not count as checked.
declare -A narrow_hashes wide_hashes
hash_of_all=$(hash_of .) || hash_of_all=''
hash_of_code=$(hash_of '. :!*.md :!docs/images :!.ci/lib/fault-runs') || hash_of_code=''
for name in "${!covers[@]}"; do
  narrow_hashes[$name]=$(hash_of "${covers[$name]} $covered_by_all") || narrow_hashes[$name]=''
  wide_hashes[$name]=${narrow_hashes[$name]:+${hash_of_code:+${narrow_hashes[$name]} $hash_of_code}}
done

# has_passed NAME KIND HASH
has_passed() {
  [ -n "$3" ] && [ "$(cat "$passes/$1/$2" 2>/dev/null)" = "$3" ]
}

is_due() {
  case $mode in
    all) true ;;
    release) ! has_passed "$1" wide "${wide_hashes[$1]-$hash_of_all}" ;;
    *) ! has_passed "$1" narrow "${narrow_hashes[$1]:-}" ;;
  esac
}

forget_pass() {
  rm -rf "${passes:?}/$1"
}

record_pass() {
  mkdir -p "$passes/$1"
  echo "${narrow_hashes[$1]:-}" >"$passes/$1/narrow"
  echo "${wide_hashes[$1]-$hash_of_all}" >"$passes/$1/wide"
}

list_slow_steps() {
  local name
  for name in "${!covers[@]}"; do
    if is_due "$name"; then echo "due        $name"; else echo "unchanged  $name"; fi
  done | sort
}
