# shellcheck shell=bash
# Sourced by tests/run: finds the suites, and compiles all of them or one (docs/design/build.md).
#
# Both `build_all` and `build_suite` name the programs in METASTORE_CORE_BIN and METASTORE_SIDECAR_BIN, and write a line
# `SUITE <tab> PACKAGE DIRECTORY <tab> PROGRAM` for each test program to the file $TEST_PROGRAMS.

# These suites keep core busy for minutes, so they get an optimised one.
need_speed=(abuse cluster deletes simulation)
# These suites, and all unit tests, start neither core nor the sidecar.
in_process=(backup_simulation simulation tidy workspace)

# is_one_of WORD WORD…
is_one_of() { [[ " ${*:2} " == *" $1 "* ]]; }

# Prints `SUITE PATH` for each suite. The unit tests of a package are the suite with the package's name.
find_suites() {
  local package path
  for package in $(sed -n '/^members = \[/,/^\]/s/^ *"\(.*\)",$/\1/p' Cargo.toml | xargs); do
    if [[ -d $package/src || -e $package/main.rs ]]; then
      echo "$(sed -n '/^name = /{s/.*"\(.*\)"/\1/;y/-/_/;p;q}' "$package/Cargo.toml") $package"
    fi
    for path in "$package"/tests/*.rs "$package"/tests/*/main.rs; do
      [[ ! -e $path ]] || echo "$(basename "${path%/main.rs}" .rs) ${path%/main.rs}"
    done
  done
  echo clients tests/clients
  echo page tests/page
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

# compile COMMAND OPTION…
compile() {
  local artifact='"manifest_path":"([^"]*)/Cargo.toml".*"profile":\{[^}]*"test":true\}.*"executable":"([^"]*/([^"/]*)-[0-9a-f]*)"'
  "${cargo[@]}" "$@" --locked --message-format json-render-diagnostics |
    sed -En "s|.*$artifact.*|\3\t\1\t\2|p" | sort >"$TEST_PROGRAMS"
}

build_all() {
  echo "step: compile the programs and the tests"
  local cargo=(.ci/optimised cargo) TEST_PROGRAMS=${TEST_PROGRAMS:-/dev/null}
  export METASTORE_CORE_BIN=$CARGO_TARGET_DIR/optimised/debug/metastore-core
  export METASTORE_SIDECAR_BIN=$CARGO_TARGET_DIR/optimised/debug/metastore-sidecar
  compile build --workspace --bins --tests
}

# build_suite SUITE
build_suite() {
  local suite=$1 package=${1//_/-} output=$CARGO_TARGET_DIR cargo=(cargo) options=() path program
  path=$(path_of "$suite")
  if [[ $(optimised_for "$suite") == 1 ]]; then
    echo "step: compile $suite, optimised"
    output=$CARGO_TARGET_DIR/optimised
    cargo=(.ci/optimised cargo)
  else
    echo "step: compile $suite, unoptimised"
  fi

  # A program that is not built now may be stale, so a test that starts it must fail.
  export METASTORE_CORE_BIN=/not-built-for-this-suite METASTORE_SIDECAR_BIN=/not-built-for-this-suite
  for program in $(programs_of "$suite"); do
    options+=(--bin "metastore-$program")
    export "METASTORE_${program^^}_BIN=$output/debug/metastore-$program"
  done

  # Each command selects the features of `build_all`: other features would compile the dependencies again.
  case $suite in
    metastore_*)
      [[ ! -e $path/src/lib.rs ]] || options+=(--lib)
      [[ ! -e $path/src/main.rs && ! -e $path/main.rs ]] || options+=(--bin "$package")
      compile test --no-run --package "$package" --package metastore-workspace "${options[@]}"
      ;;
    # Cargo considers dev-dependencies only if it builds a test, and `tidy` is the smallest one.
    clients | page) compile build --workspace --test tidy "${options[@]}" ;;
    *) compile build --workspace --test "$suite" "${options[@]}" ;;
  esac
}
