//! The report of `metastore-core undo`, which returns a prefix to its state at an earlier revision.
//! The report lists the keys that differ from that state, and what was written. It is printed as
//! JSON or as text, with escaped keys in both forms.

use metastore_domain::undo::{Difference, Key, Selection};
use metastore_domain::usage::names::shown;
use metastore_messages::kubernetes::Object;
use metastore_messages::words::{count, counted};
use serde::Serialize;

/// Where a Kubernetes API server stores its objects by default.
const KUBERNETES_PREFIX: &[u8] = b"/registry/";
const KUBERNETES_PROCEDURE: &str = "\
These keys belong to Kubernetes, whose garbage collector may delete restored objects again.
  1. Stop every kube-controller-manager, and the operators that manage these objects.
  2. Run this command with --apply.
  3. Start them again.
  4. A minute later, run it without --apply, and check that no restored key is listed as deleted.
For a namespace and its contents, use the API server's whole prefix with --segment NAME.
See docs/operations/undo-kubernetes.md.";

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The prefix that is compared, escaped.
    prefix: String,
    /// The revision of the earlier state.
    pub to_revision: i64,
    pub applied: bool,
    deleted: Keys,
    changed: Keys,
    created: Keys,
    /// Keys that differ, but are skipped because they had or have a lease.
    leased: Keys,
    /// Keys that clients wrote between the comparison and the undo's write. They are kept.
    pub conflicts: Keys,
    /// Keys that were deleted, or marked for deletion, after the undo had written them.
    pub deleted_again: Keys,
    /// Kubernetes objects that had a `deletionTimestamp` in the earlier state.
    was_terminating: Keys,
    /// Kubernetes objects that have received a `deletionTimestamp` since the earlier state, and
    /// that the undo does not overwrite.
    is_terminating: Keys,
    /// Whether any deleted or changed key belongs to Kubernetes.
    pub is_kubernetes: bool,
    pub unchanged: u64,
    pub to_write: u64,
    pub written: u64,
    /// The store's revision at the end.
    pub revision: i64,
}

/// The keys of one category of the report.
#[derive(Debug, Serialize)]
pub(super) struct Keys {
    count: u64,
    /// The first `limit` keys, escaped.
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

    /// Describes the keys for use in a sentence, such as "/a and 3 more". Returns `None` if there
    /// are no keys.
    fn summary(&self) -> Option<String> {
        match (self.keys.first(), self.count) {
            (_, 0) => None,
            (None, all) => Some(counted(all, "key", "keys")),
            (Some(first), 1) => Some(first.clone()),
            (Some(first), all) => Some(format!("{first} and {} more", count(all - 1))),
        }
    }

    /// Returns a line with the number of keys and `heading`, then one line for each listed key.
    /// Returns no lines if there are no keys.
    fn lines(&self, heading: &str) -> Vec<String> {
        if self.count == 0 {
            return Vec::new();
        }
        let mut lines = vec![format!("{} {heading}:", counted(self.count, "key", "keys"))];
        lines.extend(self.keys.iter().map(|key| format!("  {key}")));
        let more = self.count - self.keys.len() as u64;
        if more > 0 {
            lines.push(format!("  ({} not listed; see --limit)", count(more)));
        }
        lines
    }
}

impl Report {
    /// Creates an empty report that lists up to `limit` keys of each category.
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
            deleted_again: keys(false),
            was_terminating: keys(false),
            is_terminating: keys(false),
            is_kubernetes: false,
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
        if keys.selected {
            self.to_write += 1;
        }
    }

    /// Records whether a key belongs to Kubernetes, and whether Kubernetes was or is deleting its
    /// object. `then` is the key in the earlier state, and `now` is the current key, if it exists.
    pub(super) fn note_kubernetes_object(&mut self, then: &Key, now: Option<&Key>) {
        let object = Object::of(&then.value);
        if now.is_none_or(|now| now.value != then.value) {
            self.is_kubernetes |= object.is_some() || then.key.starts_with(KUBERNETES_PREFIX);
        }
        let overwrites_changed_keys = self.changed.selected;
        if object == Some(Object::Terminating) {
            self.was_terminating.add(&then.key);
        } else if !overwrites_changed_keys
            && now.is_some_and(|now| Object::is_terminating(&now.value))
        {
            self.is_terminating.add(&then.key);
        }
    }

    /// Returns the warnings that are shown before the first write.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(keys) = self.was_terminating.summary() {
            warnings.push(format!(
                "Kubernetes was already deleting {keys} at revision {}, and will finish that after \
                 an undo; to prevent that, find an earlier revision with --list",
                self.to_revision
            ));
        }
        if let Some(keys) = self.is_terminating.summary() {
            warnings.push(format!(
                "Kubernetes is deleting {keys}, and will finish that unless you add --overwrite"
            ));
        }
        warnings
    }

    /// Returns an error message if written keys were deleted again. The command then fails,
    /// although all writes succeeded.
    pub(super) fn failure(&self) -> Option<String> {
        let remedy = if self.is_kubernetes {
            "stop every kube-controller-manager, and follow docs/operations/undo-kubernetes.md"
        } else {
            "stop the client that deletes them, and run the command again"
        };
        let keys = self.deleted_again.summary()?;
        Some(format!("written keys were deleted again: {keys}; {remedy}"))
    }

    pub(super) fn has_puts(&self) -> bool {
        [&self.deleted, &self.changed].iter().any(|it| it.selected && it.count > 0)
    }

    /// Whether the undo would only delete keys, because the earlier state contains no key that is
    /// unchanged, changed or deleted now.
    pub(super) fn would_empty_selection(&self) -> bool {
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
            let action = if keys.selected { if_selected } else { otherwise };
            lines.extend(keys.lines(&format!("{name}, {action}")));
        }
        let has_only_heading = lines.len() == 1;
        lines.push(if has_only_heading && self.unchanged == 0 {
            "No key matches, then or now; check the prefix and --segment.".to_owned()
        } else {
            format!("{} unchanged.", counted(self.unchanged, "key", "keys"))
        });

        lines.extend(self.was_terminating.lines("already being deleted at that revision"));
        lines.extend(self.is_terminating.lines("being deleted now, kept without --overwrite"));
        lines.push(if self.to_write == 0 {
            "There is nothing to write.".to_owned()
        } else if self.applied {
            let keys = counted(self.written, "key", "keys");
            format!("Wrote {keys}. The store is at revision {revision}.")
        } else {
            let keys = counted(self.to_write, "key", "keys");
            format!("Nothing was written. Add --apply to write {keys}.")
        });
        lines.extend(self.deleted_again.lines("deleted again after the undo"));
        if self.is_kubernetes && self.has_puts() && !self.applied {
            lines.push(format!("\n{KUBERNETES_PROCEDURE}"));
        }
        lines.join("\n")
    }
}
