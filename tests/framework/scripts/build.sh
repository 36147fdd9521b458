# shellcheck shell=bash
# Sourced by tests/run and by both tiers: finds the suites, and compiles all of them or one (docs/design/build.md).
#
# `build_tests`, `build_all` and `build_suite` name the programs in METASTORE_CORE_BIN and METASTORE_SIDECAR_BIN.

# These suites keep core busy for minutes, so they get an optimised one.
need_speed=(abuse ageing cluster deletes memory simulation)
# These suites, and all unit tests, start neither core nor the sidecar.
in_process=(backup_simulation simulation tidy workspace)
# Cargo's options for the suites without a real clock.
simulations=(--test simulation --test backup_simulation)
# What .ci/need must find, so that no test is skipped.
# shellcheck disable=SC2034 # The tiers use it.
test_requirements=(cargo c++ libclang make curl git flock mkfs.ext4 losetup mount ip mmdebstrap nsenter setpriv unshare nft
  busybox strace openssl go node npm python3 python3-venv chromium)

# is_one_of WORD WORD…
is_one_of() { [[ " ${*:2} " == *" $1 "* ]]; }

check_seed() {
  [[ ! ${SEED-} =~ ^(0|[1-9][0-9]{0,17})?$ ]] || return 0
  echo "SEED must be a number of at most 18 digits without leading zeros, not '$SEED'" >&2
  return 64
}

# Prints `SUITE PATH` for each suite. The unit tests of a package are the suite with the package's name.
find_suites() {
  local package path
  for package in $(sed -n '/^members = \[/,/^\]/s/^ *"\(.*\)",$/\1/p' Cargo.toml | xargs); do
    if [[ -d $package/src || -e $package/main.rs ]]; then
      echo "$(sed -n '/^name = /{s/.*"\(.*\)"/\1/;y/-/_/;p;q}' "$package/Cargo.toml") $package"
    fi
    for path in "$package"/*/main.rs "$package"/tests/*.rs "$package"/tests/*/main.rs; do
      [[ ! -e $path || $path == */src/main.rs ]] || echo "$(basename "${path%/main.rs}" .rs) ${path%/main.rs}"
    done
  done
  echo clients tests/clients
  echo page tests/e2e/page
}

suites() { find_suites | cut -d ' ' -f 1 | sort; }

# path_of SUITE: prints nothing if there is no such suite.
path_of() { find_suites | awk -v suite="$1" '$1 == suite { print $2 }'; }

# programs_of SUITE
programs_of() {
  if [[ $1 == metastore_* ]] || is_one_of "$1" "${in_process[@]}"; then return; fi
  echo core
  if [[ $1 == page ]] || grep -rqwE --include '*.rs' 'Sidecar|sidecar_binary' "$(path_of "$1")"; then echo sidecar; fi
}

# optimised_for SUITE: prints 1 if the suite gets an optimised core, and otherwise 0.
optimised_for() {
  if [[ -n ${OPTIMISED-} ]]; then echo "$OPTIMISED"; elif is_one_of "$1" "${need_speed[@]}"; then echo 1; else echo 0; fi
}

# use_programs DIRECTORY
use_programs() { export METASTORE_CORE_BIN=$1/metastore-core METASTORE_SIDECAR_BIN=$1/metastore-sidecar; }

build_tests() {
  echo "step: compile the programs and the tests"
  cargo build --workspace --locked --bins --tests || return
  use_programs "$CARGO_TARGET_DIR/debug"
}

# Also what the long tests need. The simulations link the programs, so they are optimised as well.
build_all() {
  build_tests
  echo "step: compile the optimised programs"
  .ci/optimised cargo build --workspace --locked --bin metastore-core --bin metastore-sidecar --bin metastore-migrate \
    "${simulations[@]}"
  use_programs "$CARGO_TARGET_DIR/optimised/debug"
}

# build_go_tools [TOOL…]: the programs of other projects that the Rust tests start, by default all, and our Go client.
# Otherwise a test would compile them while others run. Without Go, those tests are skipped.
build_go_tools() {
  local tool
  command -v go >/dev/null || return 0
  (($#)) || set -- etcd bbolt collector
  for tool; do tests/tools/build "$tool" >/dev/null || return; done
  CGO_ENABLED=0 go -C tests/clients/go build -mod=readonly -trimpath -o /dev/null .
}

# build_suite SUITE: it leaves cargo's options for the suite in `selection`, and the command that precedes cargo in `wrapper`.
build_suite() {
  local suite=$1 package=${1//_/-} output=$CARGO_TARGET_DIR options=() path program
  path=$(path_of "$suite")
  wrapper=()
  if [[ $(optimised_for "$suite") == 1 ]]; then
    echo "step: compile $suite, optimised"
    output=$CARGO_TARGET_DIR/optimised
    wrapper=(.ci/optimised)
  else
    echo "step: compile $suite, unoptimised"
  fi

  # A program that is not built now may be stale, so a test that starts it must fail.
  use_programs /not-built-for-this-suite
  for program in $(programs_of "$suite"); do
    options+=(--bin "metastore-$program")
    export "METASTORE_${program^^}_BIN=$output/debug/metastore-$program"
  done

  # Each selection has the features of `build_tests`: other features would compile the dependencies again.
  case $suite in
    metastore_*)
      selection=(--package "$package" --package metastore-workspace)
      [[ ! -e $path/src/lib.rs ]] || selection+=(--lib)
      [[ ! -e $path/src/main.rs && ! -e $path/main.rs ]] || selection+=(--bin "$package")
      "${wrapper[@]}" cargo test --no-run --locked "${selection[@]}"
      return
      ;;
    # An example enables the features of dev-dependencies, as a test does.
    clients | page) selection=(--workspace --example configuration) ;;
    *) selection=(--workspace --test "$suite") ;;
  esac
  "${wrapper[@]}" cargo build --locked "${selection[@]}" "${options[@]}"
}
