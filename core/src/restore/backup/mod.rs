//! Fetches a backup, and applies the log that follows it.
