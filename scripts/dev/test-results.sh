# shellcheck shell=bash
# Sourced by scripts/test: runs test programs and counts their results. The counts are kept in files, so that
# layers can run in the background.

results=$PWD/build/test-results

reset_results() {
  rm -rf "$results"
  mkdir -p "$results"
  touch "$results/counts" "$results/problems"
}

# limit SECONDS COMMAND...: a stuck run gets an interrupt first, so that its tests tear down.
limit() { timeout --signal=INT --kill-after=120 "$@"; }

begin() {
  echo "==== $1"
  started=$SECONDS
}

# finish NAME PASSED FAILED SKIPPED
finish() {
  echo "$2 $3 $4" >>"$results/counts"
  echo "---- $1: $2 passed, $3 failed, $4 skipped, $((SECONDS - started)) s"
}

# Failures and skips are printed where they happen, and again in the summary.
problem() { tee -a "$results/problems"; }

# fail NAME REASON
fail() {
  echo "  failed: $1: $2" | problem
  finish "$1" 0 1 0
}

# skip NAME REASON
skip() {
  echo "  skipped: $1: $2" | problem
  finish "$1" 0 0 1
}

# quote_failure NAME LOG: prints the lines that name what failed, or else the last lines.
quote_failure() {
  {
    echo "  failed: $1"
    { grep -E -A 2 'FAILED|NOT FOUND|^failed|^wrongly|error:|ERROR:|SUMMARY:' "$2" || tail -n 6 "$2"; } |
      sed -n '1,20s/^/    /p' | cut -c -400
  } | problem
}

# run_one NAME COMMAND...: a command that passes or fails as a whole. Returns its status.
run_one() {
  local name=$1 log="$results/${1// /-}.log"
  shift
  begin "$name"
  if "$@" 2>&1 | tee "$log" | sed '/^\[[0-9]*\/[0-9]*\] /d'; then
    finish "$name" 1 0 0
  else
    quote_failure "$name" "$log"
    finish "$name" 0 1 0
    return 1
  fi
}

# run_counting NAME COMMAND...: a command whose output ends with "N passed, N failed, ...".
run_counting() {
  local name=$1 log=$results/$1.log status=0 passed failed
  shift
  begin "$name"
  "$@" >"$log" 2>&1 || status=$?
  sed '/^\[[0-9]*\/[0-9]*\] /d' "$log"
  read -r passed failed <<<"$(sed -n 's/^\([0-9]*\) passed, \([0-9]*\) failed, .*/\1 \2/p' "$log" | tail -n 1)"
  passed=${passed:-0} failed=${failed:-0}
  if ((failed == 0 && (status != 0 || passed == 0))); then failed=1; fi
  if ((failed > 0)); then quote_failure "$name" "$log"; fi
  finish "$name" "$passed" "$failed" 0
}

# run_junit NAME COMMAND...: a command that writes $results/NAME.xml. A run that fails without naming a failed test
# counts as one failure.
run_junit() {
  local name=$1 status=0 passed failed skipped
  shift
  begin "$name"
  "$@" || status=$?
  read -r passed failed skipped < <(scripts/dev/count-tests "$results/$name.xml" 2>"$results/$name.problems")
  problem <"$results/$name.problems"
  if ((status != 0 && failed == 0)); then
    echo "  failed: $name: the run exited with $status" | problem
    failed=1
  fi
  finish "$name" "$passed" "$failed" "$skipped"
}

# Prints the totals. Fails if any test has failed.
summary() {
  echo "==== summary after $((SECONDS / 60)) min $((SECONDS % 60)) s"
  cat "$results/problems"
  awk '{ p += $1; f += $2; s += $3 }
    END { printf "%d passed, %d failed%s\n", p, f, s ? ", " s " skipped" : ""; exit (f > 0) }' "$results/counts"
}
