//! The disk below the store and the raft log: its free space, its speed, the ballast, scratch
//! files, and what its errors mean.

pub mod ballast;
pub mod directories;
pub mod faults;
pub mod private;
pub mod sort;
pub mod unnamed;
pub mod volume;
pub mod write_probe;
