//! Reads return what the model returns at the revision that they claim. A linearizable read shows
//! every write that was acknowledged before it began.

use metastore_domain::command::Range;

use super::finding::{Verdict, require, same};
use crate::client::response::Found;
use crate::model::{Model, select};

/// What a read has found.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen {
    /// The revision that the read claimed.
    pub revision: i64,
    pub query: Range,
    pub found: Found,
}

pub fn check_fresh(revision: i64, floor: i64) -> Verdict {
    require(revision >= floor, || {
        format!("a stale read: it shows revision {revision}, {floor} was acknowledged before")
    })
}

/// What was found belongs to the revision that the read claimed.
pub fn check_seen(Seen { revision, query, found }: &Seen, model: &Model) -> Verdict {
    let is_committed = *revision <= model.revision();
    require(is_committed, || format!("a reader saw {revision} before its commit"))?;
    let wanted = select(model.at(*revision), query);
    same(format_args!("a read of revision {revision}: {query:?}"), found, &wanted)
}
