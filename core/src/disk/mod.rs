//! Access to the disk that contains the store and the raft log: free space and the reserve for a
//! full disk (the ballast), measurements of speed, the sharing of I/O with the log, permissions,
//! scratch files, and the translation of I/O errors into faults.

pub mod ballast;
pub mod cache_misses;
pub mod directories;
pub mod faults;
pub mod private;
pub mod sharing;
pub mod sort;
pub mod unnamed;
pub mod volume;
pub mod write_probe;
