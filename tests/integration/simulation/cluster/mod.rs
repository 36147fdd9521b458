//! Several members of one cluster under one seed: crashes, pauses, slow and full disks, lost
//! volumes, and a network that delays, breaks and cuts connections.
//!
//! [`world`] has the members and checks what they do, [`network`] carries their packets, [`steps`]
//! are the random steps of clients, [`faults`] and [`volumes`] what goes wrong, [`changes`] the
//! steps of an operator, [`joins`] those of an empty directory, and [`copies`] a restore of all
//! volumes. [`calls`] checks that no proposal outlives its call, [`load`] that heavy requests cost
//! no leader and no lease, and [`slow_disks`] that slow syncs do not either. [`renewals`] checks
//! that a successor honours the renewals of a leader that is paused, is cut off or aborts a
//! transfer. The checkers of a single member check each of these as well.

mod calls;
pub(crate) mod changes;
pub(crate) mod copies;
mod faults;
mod joins;
mod leases;
mod lies;
mod load;
pub(crate) mod network;
pub(crate) mod node;
mod renewals;
mod scripts;
mod slow_disks;
pub(crate) mod steps;
mod volumes;
mod watching;
pub(crate) mod world;
