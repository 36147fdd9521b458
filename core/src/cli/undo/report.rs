//! The result of an undo, as JSON and as text. Keys are escaped in both.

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
    prefix: String,
    pub to_revision: i64,
    pub applied: bool,
    deleted: Keys,
    changed: Keys,
    created: Keys,
    leased: Keys,
    /// Written by clients between the comparison and the undo's write.
    pub conflicts: Keys,
    /// Deleted, or marked for deletion, after the undo's write.
    pub deleted_again: Keys,
    /// Kubernetes objects that had a `deletionTimestamp` in the earlier state.
    was_terminating: Keys,
    /// Those that have got one since, and are not overwritten.
    is_terminating: Keys,
    /// Whether a key that was deleted or changed is one of Kubernetes.
    pub is_kubernetes: bool,
    /// Whether core has not reported the revisions of some puts.
    #[serde(skip)]
    pub is_unconfirmed: bool,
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

    /// The first key and the number of the others, for a sentence. `None` if there are none.
    fn summary(&self) -> Option<String> {
        match (self.keys.first(), self.count) {
            (_, 0) => None,
            (None, all) => Some(counted(all, "key", "keys")),
            (Some(first), 1) => Some(first.clone()),
            (Some(first), all) => Some(format!("{first} and {} more", count(all - 1))),
        }
    }

    /// The number of keys with `heading`, and the first keys. Empty if there are none.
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
            deleted_again: keys(false),
            was_terminating: keys(false),
            is_terminating: keys(false),
            is_kubernetes: false,
            is_unconfirmed: false,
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

    /// Notes what Kubernetes will do with a key of the earlier state.
    pub(super) fn add_object(&mut self, then: &Key, now: Option<&Key>) {
        let object = Object::of(&then.value);
        if now.is_none_or(|now| now.value != then.value) {
            self.is_kubernetes |= object.is_some() || then.key.starts_with(KUBERNETES_PREFIX);
        }
        if object == Some(Object::Terminating) {
            self.was_terminating.add(&then.key);
        } else if !self.changed.selected
            && now.is_some_and(|now| Object::is_terminating(&now.value))
        {
            self.is_terminating.add(&then.key);
        }
    }

    /// To be shown before the first write.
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

    /// Why the command fails although all writes were made.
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
