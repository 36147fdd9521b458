//! The result of an undo, as JSON and as text. Keys are escaped in both.

use metastore_domain::undo::{Difference, Selection};
use metastore_domain::usage::names::shown;
use metastore_messages::words::{count, counted};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    prefix: String,
    pub to_revision: i64,
    pub applied: bool,
    deleted: Keys,
    changed: Keys,
    created: Keys,
    leased: Keys,
    /// Written by clients between the comparison and the undo's write.
    pub conflicts: Keys,
    pub unchanged: u64,
    pub to_write: u64,
    pub written: u64,
    /// The store's revision at the end.
    pub revision: i64,
}

#[derive(Debug, Serialize)]
pub(super) struct Keys {
    count: u64,
    /// The first ones.
    keys: Vec<String>,
    /// Whether `--apply` writes them.
    selected: bool,
    #[serde(skip)]
    limit: usize,
}

impl Keys {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.count += 1;
        if self.keys.len() < self.limit {
            self.keys.push(shown(key));
        }
    }
}

impl Report {
    /// It lists up to `limit` keys of each kind.
    pub(super) fn new(prefix: &[u8], selection: Selection, limit: usize) -> Self {
        let keys = |selected| Keys { count: 0, keys: Vec::new(), selected, limit };
        Self {
            prefix: shown(prefix),
            to_revision: 0,
            applied: false,
            deleted: keys(selection.undoes(Difference::Deleted)),
            changed: keys(selection.undoes(Difference::Changed)),
            created: keys(selection.undoes(Difference::Created)),
            leased: keys(selection.undoes(Difference::Leased)),
            conflicts: keys(false),
            unchanged: 0,
            to_write: 0,
            written: 0,
            revision: 0,
        }
    }

    pub(super) fn add(&mut self, difference: Difference, key: &[u8]) {
        let keys = match difference {
            Difference::Deleted => &mut self.deleted,
            Difference::Changed => &mut self.changed,
            Difference::Created => &mut self.created,
            Difference::Leased => &mut self.leased,
        };
        keys.add(key);
        self.to_write += u64::from(keys.selected);
    }

    pub(super) fn has_puts(&self) -> bool {
        [&self.deleted, &self.changed].iter().any(|it| it.selected && it.count > 0)
    }

    /// Whether there are keys to write, and none of them is in the earlier state.
    pub(super) fn only_deletes_everything(&self) -> bool {
        self.to_write > 0 && self.unchanged + self.deleted.count + self.changed.count == 0
    }

    pub(super) fn text(&self) -> String {
        let Self { prefix, to_revision, revision, .. } = self;
        let mut lines = vec![format!("{prefix} since revision {to_revision}:")];
        for (keys, name, if_selected, otherwise) in [
            (&self.deleted, "deleted", "to restore", ""),
            (&self.changed, "changed", "to overwrite", "kept without --overwrite"),
            (&self.created, "created", "to delete", "kept without --delete"),
            (&self.leased, "with a lease", "", "skipped without --include-leased"),
            (&self.conflicts, "written by clients meanwhile", "", "kept"),
        ] {
            if keys.count > 0 {
                let action = if keys.selected { if_selected } else { otherwise };
                lines.push(format!("{} {name}, {action}:", counted(keys.count, "key", "keys")));
                lines.extend(keys.keys.iter().map(|key| format!("  {key}")));
                let more = keys.count - keys.keys.len() as u64;
                lines.extend(
                    (more > 0).then(|| format!("  ({} not listed; see --limit)", count(more))),
                );
            }
        }
        lines.push(match (lines.len(), self.unchanged) {
            (1, 0) => "No key matches, then or now; check the prefix and --segment.".to_owned(),
            (_, keys) => format!("{} unchanged.", counted(keys, "key", "keys")),
        });
        lines.push(match (self.to_write, self.applied) {
            (0, _) => "There is nothing to write.".to_owned(),
            (keys, false) => {
                format!(
                    "Nothing was written. Add --apply to write {}.",
                    counted(keys, "key", "keys")
                )
            }
            (_, true) => format!(
                "Wrote {}. The store is at revision {revision}.",
                counted(self.written, "key", "keys")
            ),
        });
        lines.join("\n")
    }
}
