//! What the sidecars of a cluster say during an incident, and that they say nothing without one.

mod calm;
mod causes;
mod compaction;
mod site;
mod stopping;
