//! How many rounds or seconds a repeating test runs.

/// `METASTORE_TESTS_ROUNDS` if it is set (`make crashes`, `make test-cluster`), and otherwise
/// `usual`.
pub fn rounds(usual: usize) -> usize {
    std::env::var("METASTORE_TESTS_ROUNDS").map_or(usual, |given| given.parse().unwrap())
}

/// `METASTORE_TESTS_SECONDS` if it is set, and otherwise `usual`.
pub fn seconds(usual: u64) -> u64 {
    std::env::var("METASTORE_TESTS_SECONDS").map_or(usual, |given| given.parse().unwrap())
}
