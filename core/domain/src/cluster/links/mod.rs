//! Which process counts as another member.
//!
//! A copy of a data directory has the id of a member, and lacks the writes that the member has
//! acknowledged since. Raft cannot tell the two apart, so these rules do:
//!
//! 1. A member exchanges packets only with the process that it reaches itself, at a URL from its
//!    member list or its settings ([`View::urls_to_dial`], [`View::check_reached`]).
//! 2. A new URL enters the member list only if it leads to the process. For a process that rule 1
//!    does not accept, the leader proposes it, and the others commit it ([`View::check_move`]).
//! 3. A directory whose settings contain only new URLs does not dial its stored URLs until a link
//!    at one of them has worked, or it is back at its own ([`former_urls`]).
//!
//! The first two protect a cluster from copies, whatever their settings are. The third keeps copies
//! away from their originals, which may run a release without these rules.

mod former;
mod list;
mod view;
#[cfg(test)]
mod walk_tests;

pub use former::{FormerUrls, Start, former_urls};
pub use list::{Entry, MemberList};
pub use view::{Claim, Process, Refusal, View};
