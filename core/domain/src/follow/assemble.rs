//! Groups the events of a watch by revision, and finds a revision that is missing.

use crate::command::KeyChange;

/// Changes of one revision. Most revisions are one part.
#[derive(Debug, PartialEq, Eq)]
pub struct Part {
    pub revision: i64,
    pub changes: Vec<KeyChange>,
    pub is_last: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its watch has sent revision {found} instead of {expected}")]
pub struct Gap {
    pub expected: i64,
    pub found: i64,
}

#[derive(Debug)]
pub struct Assembler {
    /// The revision of `changes`, or the next one if there are none.
    revision: i64,
    changes: Vec<KeyChange>,
    bytes: usize,
    part_bytes: usize,
}

impl Assembler {
    /// A revision is divided after each `part_bytes`.
    pub const fn new(first_revision: i64, part_bytes: usize) -> Self {
        Self { revision: first_revision, changes: Vec::new(), bytes: 0, part_bytes }
    }

    /// Takes an event. Returns the part before it, if that is complete.
    pub fn push(&mut self, revision: i64, change: KeyChange) -> Result<Option<Part>, Gap> {
        let expected = self.revision + i64::from(!self.changes.is_empty());
        let part = if revision == self.revision {
            (self.bytes >= self.part_bytes).then(|| self.take(false))
        } else if revision == expected {
            self.end()
        } else {
            return Err(Gap { expected, found: revision });
        };
        self.bytes += change.bytes();
        self.changes.push(change);
        Ok(part)
    }

    /// A response has ended. Without fragments, no revision continues in the next one.
    pub fn end(&mut self) -> Option<Part> {
        let part = (!self.changes.is_empty()).then(|| self.take(true))?;
        self.revision += 1;
        Some(part)
    }

    fn take(&mut self, is_last: bool) -> Part {
        self.bytes = 0;
        Part { revision: self.revision, changes: std::mem::take(&mut self.changes), is_last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delete() -> KeyChange {
        KeyChange::Delete { key: "k".into() }
    }

    fn brief(part: Option<Part>) -> Option<(i64, usize, bool)> {
        part.map(|it| (it.revision, it.changes.len(), it.is_last))
    }

    #[test]
    fn a_revision_ends_with_the_next_one_or_with_its_response() {
        let mut assembler = Assembler::new(5, 2 * delete().bytes());
        let parts = [5, 6, 6, 6].map(|revision| brief(assembler.push(revision, delete()).unwrap()));
        assert_eq!(parts, [None, Some((5, 1, true)), None, Some((6, 2, false))]);
        assert_eq!([brief(assembler.end()), brief(assembler.end())], [Some((6, 1, true)), None]);
    }

    #[test]
    fn a_missing_or_repeated_revision_is_a_gap() {
        let mut assembler = Assembler::new(5, 1000);
        assert_eq!(assembler.push(6, delete()), Err(Gap { expected: 5, found: 6 }));
        assembler.push(5, delete()).unwrap();
        assert_eq!(assembler.push(7, delete()), Err(Gap { expected: 6, found: 7 }));
        assembler.end();
        assert_eq!(assembler.push(5, delete()), Err(Gap { expected: 6, found: 5 }));
    }
}
