//! Which backup and which segments restore a moment. All are of one timeline.

use super::catalog::{Catalog, Link, Span, reach};
use crate::backup::error::{Error, ErrorKind, Result};
use crate::backup::format::names::BackupName;
use crate::backup::moment::{Until, shown_time};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub backup: BackupName,
    /// The log from the entry after the backup on. The last segment may go beyond `until`.
    pub links: Vec<Link>,
    pub until: Until,
}

/// Takes the newest timeline that has the moment, and its last backup that is not later.
pub fn plan(catalog: &Catalog, until: Until) -> Result<Plan> {
    if until == Until::Newest {
        check_newest(&catalog.spans())?;
    }
    for backups in catalog.timelines().rev() {
        let is_before = |backup: &&BackupName| match until {
            Until::Newest => true,
            Until::Time(unix_ms) => backup.unix_ms <= unix_ms,
            Until::Revision(revision) => backup.revision <= revision,
        };
        let Some(backup) = backups.iter().rfind(is_before) else { continue };
        let chain = catalog.chain(backup.timeline);
        let reach = reach(backup, backups, &chain);
        let is_reached = match until {
            Until::Newest => reach.gap.is_none(),
            Until::Time(unix_ms) => unix_ms <= reach.span.last_ms,
            Until::Revision(revision) => revision <= reach.span.last_revision,
        };
        if is_reached {
            return Ok(Plan { backup: *backup, links: needed(backup, reach.links, until), until });
        }
        if let Some((first, last)) = reach.gap {
            let gap = if first == last {
                format!("at entry {first}")
            } else {
                format!("from entry {first} to entry {last}")
            };
            let message = format!(
                "cannot restore {until}: the stored log has a gap {gap}; the last moment before \
                it is {}",
                end_of(&reach.span)
            );
            return Err(Error::new(ErrorKind::Damaged, message));
        }
    }
    Err(not_stored(&catalog.spans(), until))
}

/// Refuses to take the newest timeline if an older one has later writes.
fn check_newest(spans: &[Span]) -> Result<()> {
    let Some(newest) = spans.last() else { return Ok(()) };
    let is_later = |span: &&Span| {
        span.timeline != newest.timeline
            && span.last_ms > newest.last_ms
            && span.last_revision > newest.last_revision
    };
    let Some(later) = spans.iter().rfind(is_later) else { return Ok(()) };
    Err(Error::usage(format!(
        "the newest moment is not clear: the newest timeline ends at {}, and an older one at {}; \
        name the time to restore",
        end_of(newest),
        end_of(later)
    )))
}

fn needed(backup: &BackupName, links: &[Link], until: Until) -> Vec<Link> {
    let mut revision = backup.revision;
    let is_needed = |link: &&Link| match until {
        Until::Newest => true,
        Until::Time(unix_ms) => link.segment.first_ms <= unix_ms,
        Until::Revision(wanted) => {
            let is_needed = revision < wanted;
            if link.last == link.segment.last {
                revision = revision.max(link.segment.revision);
            }
            is_needed
        }
    };
    links.iter().take_while(is_needed).copied().collect()
}

/// The error for a moment that is before, between or after the timelines.
fn not_stored(spans: &[Span], until: Until) -> Error {
    let is_earlier = |span: &&Span| match until {
        Until::Newest => true,
        Until::Time(unix_ms) => span.last_ms < unix_ms,
        Until::Revision(revision) => span.last_revision < revision,
    };
    let before = spans.iter().rfind(is_earlier).map(end_of);
    let after = spans.iter().find(|span| !is_earlier(span)).map(start_of);
    let (kind, reason) = match (before, after) {
        (None, None) => (ErrorKind::Missing, "there is no backup".to_owned()),
        (None, Some(after)) => (ErrorKind::Usage, format!("the oldest stored moment is {after}")),
        (Some(before), None) => (ErrorKind::Usage, format!("the newest stored moment is {before}")),
        (Some(before), Some(after)) => {
            (ErrorKind::Damaged, format!("the stored log has a gap between {before} and {after}"))
        }
    };
    Error::new(kind, format!("cannot restore {until}: {reason}"))
}

fn start_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.first_ms), span.first_revision)
}

fn end_of(span: &Span) -> String {
    format!("{} (revision {})", shown_time(span.last_ms), span.last_revision)
}
