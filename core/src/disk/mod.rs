//! The disk below the rows and the raft log: how much space it has, how fast it is, and what its errors mean.
//!
//! | file | question |
//! |---|---|
//! | `faults.rs` | what does an error of the disk mean, and what can an operator do? |
//! | `directories.rs` | how does a new directory survive a power cut? |
//! | `volume.rs` | how much space does the volume have? |
//! | `write_probe.rs` | how fast does it sync? |
//! | `ballast.rs` | which space is kept back for a full disk? |

pub mod ballast;
pub mod directories;
pub mod faults;
pub mod volume;
pub mod write_probe;
