# What .ci/run and .ci/full share. A step is a function step_NAME, and installs what it needs.
set -euo pipefail
cd "$(dirname "$0")/.."
# CI builds once, so it optimizes each crate as a whole, which gives faster tests. A developer's builds stay incremental.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 CARGO_TERM_COLOR=never
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$(realpath -m "$target/tools")
QUORATE_SHARED=$(realpath -m "${QUORATE_SHARED:-../shared}")
export QUORATE_SHARED PYTHONDONTWRITEBYTECODE=1
# Each step's last result is kept here, as a line "RESULT SECONDS COMMIT". STEP.not-run lists the checks that it had to leave out.
results=$target/ci/${0##*/}
# A script may change these before it calls `main`. Without a limit a step may take any time.
goes_on_after_failure=false
declare -A minutes_max=()
# The oldest versions that the steps accept. They install none of these; for GitHub, .github/actions/languages does.
python_version=$(<.python-version) go_version=1.27 node_version=26 java_version=25 maven_version=3.10

fail() { echo "$*" >&2; exit 1; }

# main "ALL STEPS" [--list | [--resume] [STEP...]]
main() {
  local all=$1 resumes=false step
  shift
  [ "${1:-}" != --list ] || { printf '%s\n' $all && return; }
  [ "${1:-}" != --resume ] || { resumes=true && shift; }
  for step; do [[ " $all " == *" $step "* ]] || fail "usage: $0 [--list | [--resume] [STEP...]]; the steps are: $all"; done
  local steps=${*:-$all}
  mkdir -p "$results"
  for step in $steps; do
    { $resumes && has_result "$step" passed; } || rm -f "$results/$step" "$results/$step".*
  done
  trap 'print_results $steps; exit 130' INT
  for step in $steps; do
    has_result "$step" passed && continue
    run_step "$step"
    $goes_on_after_failure || has_result "$step" passed incomplete || break
  done
  print_results $steps
  for step in $steps; do has_result "$step" passed incomplete || exit 1; done
}

# has_result STEP RESULT...
has_result() { [ -e "$results/$1" ] && [[ " ${*:2} " == *" $(cut -d' ' -f1 "$results/$1") "* ]]; }

# run_step STEP: runs it in a subshell, so that a failure or an `exit` ends only that step, and records the result.
run_step() {
  local step=$1 began=$SECONDS status result=passed commit
  local minutes=${QUORATE_STEP_MINUTES:-${minutes_max[$step]:-${minutes_max[default]:-}}}
  commit=$(git describe --always --dirty --exclude '*' 2>/dev/null || echo unknown)
  printf '\n== %s\n' "$step"
  # Not `( … ) || status=$?`, which would switch `set -e` off inside the step.
  set +e
  (
    set -e
    shell=$BASHPID
    [ -z "$minutes" ] || (end_when_late "$shell" "$minutes" "$results/$step.late" >/dev/null 2>&1 &)
    "step_$step"
  )
  status=$?
  set -e
  [ ! -e "$results/$step.not-run" ] || result=incomplete
  [ "$status" -eq 0 ] || result=FAILED
  [ ! -e "$results/$step.late" ] || result=TIMED-OUT
  # Its processes must be gone before the next step needs their ports and locks.
  while [ -s "$results/$step.late" ]; do sleep 1; done
  echo "$result $((SECONDS - began)) $commit" >"$results/$step"
  printf '== %s: %s after %s s\n' "$step" "$result" $((SECONDS - began))
}

# end_when_late PID MINUTES FILE: ends a process and its descendants, unless it ends in time. FILE lists them until they are gone.
# `timeout` would move the step out of the terminal's process group, where neither Ctrl-C nor sudo's prompt works.
end_when_late() {
  local end=$((SECONDS + $2 * 60)) pids
  while [ "$SECONDS" -lt "$end" ]; do
    sleep 1
    kill -0 "$1" || return 0
  done
  pids=$(process_tree "$1")
  echo "$pids" >"$3"
  # Scripts get ten seconds to stop their servers and remove their mounts.
  kill $pids || true
  sleep 10
  kill -KILL $pids || true
  : >"$3"
}

process_tree() {
  local child
  echo "$1"
  for child in $(pgrep -P "$1"); do process_tree "$child"; done
}

# print_results STEP...
print_results() {
  local step result seconds commit
  printf '\n== done after %s s\n%-14s %-11s %7s  %s\n' "$SECONDS" step result seconds commit
  for step; do
    result=not-reached seconds=- commit=-
    [ ! -e "$results/$step" ] || read -r result seconds commit <"$results/$step"
    printf '%-14s %-11s %7s  %s\n' "$step" "$result" "$seconds" "$commit"
  done
  for step; do [ ! -e "$results/$step.not-run" ] || sed 's/^/DID NOT RUN: /' "$results/$step.not-run"; done
}

# not_run WHAT: a line at the end.
not_run() { echo "$1" >>"$results/$step.not-run"; }

# cannot_run WHAT: a failure in CI, and elsewhere a line at the end.
cannot_run() {
  [ -z "${CI:-}" ] || fail "cannot run: $1"
  not_run "$1"
}

# has_shared WHAT_NEEDS_IT: whether other projects' test data is there. Only a CI machine with ../shared must have it.
has_shared() {
  [ ! -d "$QUORATE_SHARED/conformance" ] || return 0
  local reason="$1, because $QUORATE_SHARED/conformance is missing (set QUORATE_SHARED)"
  if [ -d ../shared ]; then cannot_run "$reason"; else not_run "$reason"; fi
  return 1
}

# has_release COMMIT WHAT_NEEDS_IT
has_release() {
  git cat-file -e "$1" 2>/dev/null && return 0
  cannot_run "$2, because this clone lacks the commit $1"
  return 1
}

# has_program VARIABLE: whether the variable names an optional program, which no step can install.
has_program() {
  [ -z "${!1:-}" ] || return 0
  not_run "the check of the program that $1 would name"
  return 1
}

# ignored_tests REASON: a line for each test that is ignored for a reason which begins so. With --bench no test runs.
ignored_tests() { cargo test --workspace --locked --tests -- --bench | grep " ignored, $1"; }

# run_ignored LINES: runs the tests that `ignored_tests` has listed.
run_ignored() {
  local names
  mapfile -t names < <(cut -d' ' -f2 <<<"$1")
  cargo test --workspace --locked --tests --no-fail-fast -- --ignored --exact "${names[@]}"
}

# c_libraries: the `links` names of the crates that compile C. A build that links nothing can override their build scripts.
c_libraries() {
  cargo metadata --locked --format-version 1 | grep -o '"links":"ring_core[^"]*' | cut -d'"' -f4
  echo mimalloc quorate-allocator quorate-lua
}

# debian PROGRAM[:PACKAGE]...
debian() {
  local pair missing=() sudo=
  for pair; do command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  command -v apt-get >/dev/null || fail "please install: ${missing[*]}"
  [ "$EUID" -eq 0 ] || sudo=sudo
  $sudo apt-get update -qq
  $sudo apt-get install -y -qq --no-install-recommends "${missing[@]}"
}

# at_least VERSION PROGRAM ARGUMENT...: fails unless the first number that the command prints is that version or a later one.
at_least() {
  local said
  said=$("${@:2}") && [[ $said =~ [0-9]+(\.[0-9]+)* ]] || fail "please install $2 $1 or later"
  sort --version-sort --check=quiet <<<"$1"$'\n'"${BASH_REMATCH[0]}" || fail "please install $2 $1 or later; PATH has ${BASH_REMATCH[0]}"
}

python_program() { at_least "$python_version" python3 --version; }
go_program() { at_least "$go_version" go version; }

java_programs() {
  at_least "$java_version" javac --version
  at_least "$java_version" java --version
  at_least "$maven_version" mvn --batch-mode --version
}

# python_environment NAME INTERPRETER PIP_ARGUMENT...: makes $tools/NAME, and again when the interpreter or a pin has changed.
python_environment() {
  local folder=$tools/$1 wanted
  wanted=$("$2" -VV && echo "${@:3}" && cat .ci/requirements.txt)
  if ! cmp -s - "$folder/installed" <<<"$wanted"; then
    "$2" -m venv --clear "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check "${@:3}"
    echo "$wanted" >"$folder/installed"
  fi
}

python_libraries() {
  python_program
  python_environment python python3 --no-deps --requirement .ci/requirements.txt
  export PATH=$tools/python/bin:$PATH
}

# The latest tikv-client has builds only for Python 3.11, and no source package. So `python3.11` gets it, beside `python3`.
tikv_python_libraries() {
  conda_forge QUORATE_PYTHON_3_11 python 3.11.17 python3.11
  python_environment python-tikv "$QUORATE_PYTHON_3_11" --constraint .ci/requirements.txt tikv-client==0.0.4 grpcio-tools redis
  python_libraries
  export PATH=$tools/python/bin:$tools/python-tikv/bin:$PATH
}

node_libraries() {
  at_least "$node_version" node --version
  if ! cmp -s .ci/package-lock.json "$tools/node/installed.json"; then
    mkdir -p "$tools/node"
    cp .ci/package.json .ci/package-lock.json "$tools/node/"
    npm ci --engine-strict --ignore-scripts --prefix "$tools/node" --no-audit --no-fund --loglevel=error
    cp .ci/package-lock.json "$tools/node/installed.json"
  fi
  export NODE_PATH=$tools/node/node_modules
}

# conda_forge VARIABLE PACKAGE VERSION [PROGRAM]: a program that Debian lacks in this version, unless the variable names one.
conda_forge() {
  [ -z "${!1:-}" ] || return 0
  local prefix=$tools/$2-$3 program=${4:-$2}
  if [ ! -x "$prefix/bin/$program" ]; then
    command -v micromamba >/dev/null || fail "please install micromamba, or set $1 to the path of $program $3"
    micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge "$2=$3"
  fi
  export "$1=$prefix/bin/$program"
}

helm_program() { conda_forge HELM kubernetes-helm 4.2.0 helm; }
