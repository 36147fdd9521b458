# shellcheck shell=bash
# Sourced by .ci/run and tests/framework/scripts/long: runs named steps, and ends the script with their times and their failures.
#
# A failed step returns its status, so a script with `set -e` stops there, and any other script continues.

step_logs=$(mktemp -d -t metastore-steps.XXXXXX)
step_results=()

# failures_in LOG: each failed Rust test with its panics. Other programs end their output with what has failed.
failures_in() {
  sed 's/\x1b\[[0-9;]*m//g' "$1" | awk '
    /^ *(FAIL|TIMEOUT|ABORT|SIG[A-Z]+)[A-Z0-9 +-]* \[/ { if (!seen[$(NF - 1) $NF]++) print; panics = 3; left = 0; next }
    /panicked at|overflowed its stack|memory allocation of|terminate called|^ *Error: / && panics-- > 0 { left = 10 }
    /^ *(note: run with|stack backtrace:|--- end of|(PASS|SLOW|Summary) \[)/ { left = 0 }
    NF && left-- > 0' | grep -a . || tail -n 100 "$1"
}

# step NAME COMMAND…
step() {
  local begun=$SECONDS log=$step_logs/${#step_results[@]}.log result=passed
  printf '\n==== %s\n' "$1"
  if ! (set -o pipefail && "${@:2}" 2>&1 | tee "$log"); then
    result=FAILED
    printf '\nFAILED: %s (%s). Its output is in %s.\n' "$1" "${*:2}" "$log" >>"$step_logs/failures"
    failures_in "$log" | cut -c1-600 >>"$step_logs/failures"
  fi
  step_results+=("$(printf '%s %5d s  %s' "$result" $((SECONDS - begun)) "$1")")
  [[ $result == passed ]]
}

summarize_steps() {
  local status=$?
  printf '\n==== Summary, with SEED=%s\n' "$SEED"
  printf '%s\n' "${step_results[@]}" "$(printf '%12d s  in all' "$SECONDS")"
  grep -ahros '!!!! SKIPPED .* !!!!\|^skipped: .*\|^SKIPPED .* - Skipped: .*' "$step_logs" |
    sed 's/!!!! SKIPPED \(.*\) !!!!/skipped: \1/; s/^SKIPPED \(.*\) - Skipped: /skipped: \1: /' | sort -u || true
  if [[ -e $step_logs/failures ]]; then
    cat "$step_logs/failures"
    exit $((status ? status : 1))
  fi
  rm -rf "$step_logs"
  exit "$status"
}
trap summarize_steps EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
