# shellcheck shell=bash
# Sourced by tests/run: divides the Rust tests between the gate and the second tier (tests/README.md#tiers).

# The profiles of .config/nextest.toml whose tests the second tier leaves to the gate.
gate_profiles=(quick contract safety)

# filter_of PROFILE: its `default-filter`. A filterset cannot name the tests of another profile.
filter_of() {
  awk -v section="[profile.$1]" '/^\[/ { is_wanted = $0 == section }
    $0 == "\"\"\"" { is_inside = 0 }
    is_inside { printf "%s ", $0 }
    is_wanted && /^default-filter/ { is_inside = 1 }' .config/nextest.toml
}

# long_filter STEP: the tests of a step of the second tier. The simulations and the unit tests also run in the gate,
# but only with its fixed seeds.
long_filter() {
  local step profile
  case $1 in
    simulations) echo 'binary(=simulation) | binary(=backup_simulation)' ;;
    units) echo 'kind(lib) | kind(bin)' ;;
    # These compile, so they must not run beside others.
    workspace) echo 'binary(=workspace)' ;;
    rest)
      printf 'all()'
      for step in simulations units workspace; do printf ' - (%s)' "$(long_filter "$step")"; done
      for profile in "${gate_profiles[@]}"; do printf ' - (%s)' "$(filter_of "$profile")"; done
      ;;
    *)
      echo "the second tier has no step '$1'; choose from: simulations units workspace rest" >&2
      return 64
      ;;
  esac
}
