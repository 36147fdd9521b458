//! What can be restored and what can be deleted, as pure functions of a listing.

pub(super) mod catalog;
mod chain;
pub(super) mod cut;
mod labels;
pub(super) mod links;
pub(super) mod plan;
mod plan_errors;
pub(super) mod retention;
pub(super) mod stretch;
mod timelines;
pub(super) mod unusable;
pub(super) mod writes;

#[cfg(test)]
mod tests;
