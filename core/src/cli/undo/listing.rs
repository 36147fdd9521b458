//! The result of `undo --list`, as JSON and as text. It lists *bursts*, which are series of deletes
//! without a long pause, each with the command that undoes it. Keys are escaped in both formats.

use metastore_backups::shown_time;
use metastore_core::restore::Covered;
use metastore_domain::undo::{Burst, Bursts, Moment};
use metastore_domain::usage::names::shown;
use metastore_messages::words::{count, counted, milliseconds};
use metastore_settings::escape_unprintable;
use serde::Serialize;

const ABOUT_COMMANDS: &str = "Each command is a dry run, and also covers the keys that were deleted \
    later.\nTo separate unrelated deletes, use a longer prefix or --segment.";

/// What the times of the deletions mean.
#[derive(Debug, Clone, Copy)]
pub(super) enum Clock {
    /// The times are wall-clock times, as in backups.
    TimeOfDay,
    /// The times come from the running store's own clock, which is independent of the wall clock.
    /// So only their distance from `now_ms` can be shown.
    Steady { now_ms: i64 },
}

#[derive(Debug, Serialize)]
pub(super) struct Listing {
    prefix: String,
    /// The part of the history that was read.
    #[serde(flatten)]
    covered: Span,
    /// Oldest first.
    bursts: Vec<ListedBurst>,
    /// The number of older bursts that are not listed because of `--limit`.
    omitted: u64,
    /// The number of deleted keys that were skipped because they had a lease.
    leased: u64,
    /// Warnings about parts of the source that were not read. The text format omits them, because
    /// they are also printed on standard error.
    warnings: Vec<String>,
    /// The command that lists the deletions in this cluster's backups. It is set only if the
    /// running store's history was read.
    #[serde(skip)]
    pub backups_command: Option<String>,
}

#[derive(Debug, Serialize)]
struct Span {
    first_revision: i64,
    last_revision: i64,
    first_time: Option<String>,
    last_time: Option<String>,
}

#[derive(Debug, Serialize)]
struct ListedBurst {
    #[serde(flatten)]
    span: Span,
    /// Approximately how long ago the burst began, if the running store knows that.
    age_ms: Option<u64>,
    /// The number of deleted keys.
    count: u64,
    /// The first few of the deleted keys.
    keys: Vec<String>,
    to_revision: i64,
    command: String,
}

impl Listing {
    /// `command` returns the `undo` command line that restores the keys as they were at a revision.
    pub(super) fn new(
        prefix: &[u8],
        covered: &Covered,
        bursts: &Bursts,
        clock: Clock,
        command: &dyn Fn(i64) -> String,
    ) -> Self {
        let listed = |burst: &Burst| ListedBurst {
            span: Span::new(burst.first, burst.last, clock),
            age_ms: clock.age_ms(burst.first),
            count: burst.count,
            keys: burst.keys.clone(),
            to_revision: burst.first.revision - 1,
            command: command(burst.first.revision - 1),
        };
        let listed_bursts: Vec<_> = bursts.newest().map(listed).collect();
        Self {
            prefix: shown(prefix),
            covered: Span::new(covered.first, covered.last, clock),
            omitted: bursts.total_bursts - listed_bursts.len() as u64,
            bursts: listed_bursts,
            leased: bursts.skipped_leased,
            warnings: covered.warnings.clone(),
            backups_command: None,
        }
    }

    pub(super) fn text(&self) -> String {
        let mut paragraphs =
            vec![format!("Deletes under {}, {}:", self.prefix, self.covered.text())];
        if self.omitted > 0 {
            let bursts = counted(self.omitted, "earlier burst", "earlier bursts");
            paragraphs.push(format!("({bursts} not listed; see --limit)"));
        }
        paragraphs.extend(self.bursts.iter().map(ListedBurst::text));
        let mut notes = Vec::new();
        if !self.bursts.is_empty() {
            notes.push(ABOUT_COMMANDS.to_owned());
        } else if self.omitted == 0 {
            notes.push("There are none in this part of the history.".to_owned());
        }
        if self.leased > 0 {
            let keys = counted(self.leased, "deleted key", "deleted keys");
            notes.push(format!("Skipped without --include-leased: {keys} with a lease."));
        }
        if let Some(command) = &self.backups_command {
            notes.push(format!(
                "For earlier deletes and exact times, run: {}",
                escape_unprintable(command)
            ));
        }
        if !notes.is_empty() {
            paragraphs.push(notes.join("\n"));
        }
        paragraphs.join("\n\n")
    }
}

impl Clock {
    fn time(self, moment: Moment) -> Option<String> {
        match self {
            Self::TimeOfDay => moment.time_ms.map(shown_time),
            Self::Steady { .. } => None,
        }
    }

    fn age_ms(self, moment: Moment) -> Option<u64> {
        let Self::Steady { now_ms } = self else { return None };
        Some((now_ms - moment.time_ms?).max(0).unsigned_abs())
    }
}

impl Span {
    fn new(first: Moment, last: Moment, clock: Clock) -> Self {
        Self {
            first_revision: first.revision,
            last_revision: last.revision,
            first_time: clock.time(first),
            last_time: clock.time(last),
        }
    }

    fn text(&self) -> String {
        let moment = |revision: i64, time: &Option<String>| match time {
            Some(time) => format!("{revision} ({time})"),
            None => revision.to_string(),
        };
        let first = moment(self.first_revision, &self.first_time);
        if self.first_revision == self.last_revision {
            return format!("at revision {first}");
        }
        format!("from revision {first} to {}", moment(self.last_revision, &self.last_time))
    }
}

impl ListedBurst {
    fn text(&self) -> String {
        let age = self.age_ms.map(|age_ms| format!(", about {} ago", milliseconds(age_ms)));
        let keys = counted(self.count, "key", "keys");
        let mut lines = vec![format!("{keys} {}{}:", self.span.text(), age.unwrap_or_default())];
        lines.extend(self.keys.iter().map(|key| format!("  {key}")));
        let more = self.count - self.keys.len() as u64;
        if more > 0 {
            lines.push(format!("  ({} more)", count(more)));
        }
        lines.push(format!("  Undo: {}", escape_unprintable(&self.command)));
        lines.join("\n")
    }
}
