//! Pairs each key of the earlier state with the same key of the present state. Both states are read
//! page by page.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_domain::undo::{Key, Page};

/// Reads the page that begins at a key.
pub(super) type PageReader<'p> = &'p dyn Fn(Bytes) -> Result<Page, Fault>;

/// Iterates over the keys of one state.
struct Cursor<'p> {
    read_page: PageReader<'p>,
    keys: VecDeque<Key>,
    /// The key at which the next page begins, or `None` after the last page.
    next: Option<Bytes>,
}

impl Cursor<'_> {
    /// Returns the next key without removing it, and reads another page if necessary.
    fn peek_key(&mut self) -> Result<Option<&Bytes>, Fault> {
        while self.keys.is_empty()
            && let Some(from) = self.next.take()
        {
            let Page { keys, next, .. } = (self.read_page)(from)?;
            self.keys = keys.into();
            self.next = next;
        }
        Ok(self.keys.front().map(|it| &it.key))
    }
}

/// Merges two states in key order, starting at `first`. For each key, `visit` gets the earlier and
/// the present version, or `None` where the key does not exist. Only one page of each state is in
/// memory.
pub(super) fn visit_pairs(
    first: &Bytes,
    read_earlier: PageReader<'_>,
    read_present: PageReader<'_>,
    mut visit: impl FnMut(Option<Key>, Option<Key>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let mut earlier =
        Cursor { read_page: read_earlier, keys: VecDeque::new(), next: Some(first.clone()) };
    let mut present =
        Cursor { read_page: read_present, keys: VecDeque::new(), next: Some(first.clone()) };
    loop {
        let order = match (earlier.peek_key()?, present.peek_key()?) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(earlier), Some(present)) => earlier.cmp(present),
        };
        match order {
            Ordering::Less => visit(earlier.keys.pop_front(), None)?,
            Ordering::Equal => visit(earlier.keys.pop_front(), present.keys.pop_front())?,
            Ordering::Greater => visit(None, present.keys.pop_front())?,
        }
    }
}
