# shellcheck shell=bash disable=SC2034 # the scripts that include this one use the variables
# A step's result is kept under a hash of the files that the step covers. So no branch, file time or clone's path matters.

# The files from which the node, the SDKs and the command are built, as git pathspecs.
product='.cargo Cargo.toml Cargo.lock packaging/futures-timer packaging/protobuf-build node/Cargo.toml node/build.rs node/src
  :(glob)crates/**/Cargo.toml :(glob)crates/**/build.rs :(glob)crates/**/src/** crates/monitoring/console/web
  python/Cargo.toml python/pyproject.toml python/sinew python/src'
# The checker of the promises, without its README.
checker='.ci/promises .ci/compatibility .ci/lib/fault-runs.sh .ci/lib/common.sh .ci/lib/checked.toml
  benches/suite :(glob)tests/promises/**/*.py tests/promises/peers/suspend.c tests/promises/run tests/promises/requirements.txt
  typescript/src typescript/compile.js typescript/short-names.js typescript/tests/promises'

# hash_of PATHSPECS: of the compiler's version and of the names and contents of these files, uncommitted ones too. Fails
# if a pathspec matches nothing, so that a renamed file cannot drop out unnoticed.
hash_of() (
  set -o pipefail
  read -r -d '' -a paths <<<"$1" || true
  {
    rustc --version &&
      git ls-files -z --cached --others --exclude-standard --error-unmatch -- "${paths[@]}" | LC_ALL=C sort -zu | xargs -0 sha256sum
  } | sha256sum | cut -c 1-16
)
