//! How many rounds a repeating test runs.

/// `METASTORE_TESTS_ROUNDS` if it is set (`make crashes`, `make test-cluster`), and otherwise
/// `usual`.
pub fn rounds(usual: usize) -> usize {
    std::env::var("METASTORE_TESTS_ROUNDS").map_or(usual, |given| given.parse().unwrap())
}
