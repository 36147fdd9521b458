//! Data that is damaged, differs, is restored or has no space.

mod damage;
pub(crate) mod differing;
mod disks;
mod recoveries;
mod restores;
