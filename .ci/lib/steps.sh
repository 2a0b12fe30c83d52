# shellcheck shell=bash disable=SC2154 # `only`, `mode` and `scratch` are set by .ci/run
# Runs the steps of .ci/run, and reports their results. A lane is a function whose steps run beside those of other lanes.
# If only some steps were asked for, the lanes run one after the other.

not_run=77 # the exit code of a step that lacks a network or a tool
logs=$CARGO_TARGET_DIR/logs
idle_group=/sys/fs/cgroup/cpu/sinew-ci-$$
declare -A lanes=()
mkdir -p "$logs" "$scratch/ended"
: >"$scratch/table"
: >"$scratch/written"

stop_lanes() {
  local lane
  for lane in "${lanes[@]}"; do kill -- "-$lane" 2>/dev/null || true; done
  rmdir "$idle_group" 2>/dev/null || true
}
trap 'stop_lanes; rm -rf "$scratch"' EXIT

# step NAME COMMAND...: runs the command if the step is due.
step() {
  if [ -n "$only" ] || is_due "$1"; then
    prepare "$@"
  else
    record "$1" unchanged $SECONDS 0
  fi
}

# prepare NAME COMMAND...: a step that is never skipped in a full run, because other steps need what it makes.
prepare() {
  local name=$1 begin=$SECONDS outcome=ok status user system TIMEFORMAT='%0U %0S'
  shift
  [[ $name == *"$only"* ]] || return 0
  printf '\n==> %s\n' "$name"
  forget_pass "$name"

  # Not `if "$@"` nor `"$@" ||`: bash ignores `set -e` inside a condition.
  set +e
  # Without the braces tee is a child of the step, and a `wait` in the step never returns.
  {
    # In a subshell, `time` does not count the lanes that end meanwhile.
    (
      time {
        (
          set -e
          "$@"
        ) 2>&1
      }
    ) 2>"$scratch/$name.cpu"
  } > >(tee "$logs/$name")
  status=$?
  set -e

  case $status in
    0) record_pass "$name" ;;
    "$not_run") outcome='NOT RUN' ;;
    *) outcome="FAILED ($status)" ;;
  esac
  read -r user system < <(tail -n 1 "$scratch/$name.cpu") || true
  record "$name" "$outcome" "$begin" $((user + system))
  echo "$logs/$name" >>"$scratch/written"
  printf '<== %s: %s\n' "$name" "$outcome"
}

# record NAME OUTCOME BEGIN CPU_SECONDS
record() {
  printf '%5ss %5ss %5ss  %-12s %s\n' "$3" $((SECONDS - $3)) "$4" "$2" "$1" >>"$scratch/table"
  touch "$scratch/ended/$1"
}

has_ended() {
  [ -e "$scratch/ended/$1" ]
}

# after NAME: waits until this step of another lane has ended.
after() {
  [ -z "$only" ] || return 0

  until has_ended "$1"; do
    [ ! -e "$scratch/broken" ] || fail "the step '$1' may never run, because a lane has broken off: $(cat "$scratch/broken")"
    sleep 1
  done
}

# beside LANE [COMMAND...]: starts the lane, after running the command in its process. `join` prints the lane's output.
beside() {
  if [ -n "$only" ]; then
    "$1"
    return
  fi

  # Job control gives the lane a process group, so that all its processes can be stopped together.
  set -m
  (
    set +m
    lane=$1
    trap '[ $? = 0 ] || tail -n 5 "$scratch/$lane.lane" >>"$scratch/broken"' EXIT
    "${@:2}"
    "$1"
  ) >"$scratch/$1.lane" 2>&1 </dev/null &
  lanes[$1]=$!
  set +m
}

# when_idle LANE: starts a lane that gets only the CPU time that nothing else wants.
when_idle() {
  beside "$1" yield_to_others
}

yield_to_others() {
  chrt --idle --pid 0 "$BASHPID" || renice -n 19 "$BASHPID"

  # Linux may apply that priority only within a session, and Chromium and containers have sessions of their own. An idle
  # control group yields to them too.
  if [ -e "${idle_group%/*}/cpu.idle" ] && mkdir -p "$idle_group" 2>/dev/null; then
    echo 1 >"$idle_group/cpu.idle"
    echo "$BASHPID" >"$idle_group/cgroup.procs"
  fi
}

# join LANE...: waits for the lanes, and prints their output.
join() {
  local lane
  [ -z "$only" ] || return 0

  for lane; do
    wait "${lanes[$lane]}" || record "the lane $lane" "FAILED ($?)" $SECONDS 0
    unset "lanes[$lane]"
    cat "$scratch/$lane.lane"
  done
}

# note TEXT...: printed now, and again after the table.
note() {
  printf '%s\n' "$*" | tee -a "$scratch/notes"
}

# Prints the table, and fails if a step has failed.
report() {
  [ -s "$scratch/table" ] || fail "no step has '$only' in its name"

  printf '\n%6s %6s %6s\n' start time CPU
  sort --numeric-sort --stable "$scratch/table"
  printf '%12ss  in all\n' $SECONDS

  # Pytest names the tests that could not run in its output. The Rust tests have added theirs to the notes.
  xargs --no-run-if-empty --delimiter '\n' grep --text --no-filename '^SKIPPED ' <"$scratch/written" | sort -u >>"$scratch/notes" || true
  if [ -s "$scratch/notes" ]; then
    printf '\n'
    cat "$scratch/notes"
  fi

  if grep -q '  FAILED (' "$scratch/table"; then return 1; fi
  if [ "$mode" = release ] && grep -q '  NOT RUN ' "$scratch/table"; then return 1; fi
}
