# shellcheck shell=bash
# Reads and runs the lines of the file fault-runs.

fault_runs_file=.ci/lib/fault-runs

# Prints the names of all runs.
fault_runs() {
  awk '!/^#/ && NF { print $1 }' $fault_runs_file
}

# fault_run NAME: prints the seed and the options of this run. Fails if there is no such run.
fault_run() {
  awk -v name="$1" '!/^#/ && NF && $1 == name { $1 = ""; print substr($0, 2) }' $fault_runs_file | grep .
}

# run_checker SEED OPTIONS
run_checker() {
  local flags released
  read -r -a flags <<<"$2"

  if [[ $2 == *LAST_RELEASE* ]]; then
    released=$(.ci/compatibility binaries)
    flags=("${flags[@]/#LAST_RELEASE/$released}")
  fi
  .ci/promises --seed "$1" "${flags[@]}"
}
