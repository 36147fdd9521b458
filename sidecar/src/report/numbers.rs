//! Converts the signed numbers in core's response to the unsigned numbers that the report shows.

/// Converts a negative number to 0.
pub(super) fn at_least_zero(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}
