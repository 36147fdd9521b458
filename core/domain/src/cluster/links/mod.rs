//! Decides which processes a member accepts as the other members, and keeps links (peer
//! connections) with.
//!
//! A copy of a data directory has the id of a member, but lacks the writes that the member has
//! acknowledged since the copy was made. Raft cannot tell the two apart, so these rules do:
//!
//! 1. A member exchanges packets only with a process that it has dialed itself, at a URL from its
//!    member list or its settings ([`View::urls_to_dial`], [`View::check_reached`]).
//! 2. A new URL enters the member list only if it leads to the member's process. If rule 1 does
//!    not accept that process, the leader proposes the URL, and the other members commit the change
//!    without the moved member ([`View::check_move`]).
//! 3. A directory whose settings contain only new URLs does not dial its stored URLs until a link
//!    at one of them has worked, or the directory is back at its original URL ([`former_urls`]).
//!
//! The first two rules protect a cluster from copies, whatever the settings of the copies are. The
//! third keeps copies away from their originals, which may run a release without these rules.

mod former;
mod list;
mod view;
#[cfg(test)]
mod walk_tests;

pub use former::{FormerUrls, Start, former_urls};
pub use list::{Entry, MemberList};
pub use view::{Claim, Process, Refusal, View};
