//! Pairs the keys of two states, with one page of each in memory.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_domain::undo::{Key, Page};

/// Reads the page that begins at a key.
pub(super) type Pages<'p> = &'p dyn Fn(Bytes) -> Result<Page, Fault>;

struct Cursor<'p> {
    pages: Pages<'p>,
    keys: VecDeque<Key>,
    next: Option<Bytes>,
}

impl Cursor<'_> {
    fn key(&mut self) -> Result<Option<&Bytes>, Fault> {
        while self.keys.is_empty()
            && let Some(from) = self.next.take()
        {
            let Page { keys, next, .. } = (self.pages)(from)?;
            (self.keys, self.next) = (keys.into(), next);
        }
        Ok(self.keys.front().map(|it| &it.key))
    }
}

/// Visits each key from `first` on that is in either state, as it is in both.
pub(super) fn pair(
    first: &Bytes,
    states: [Pages<'_>; 2],
    mut visit: impl FnMut(Option<Key>, Option<Key>) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let [mut then, mut now] =
        states.map(|pages| Cursor { pages, keys: VecDeque::new(), next: Some(first.clone()) });
    loop {
        let order = match (then.key()?, now.key()?) {
            (None, None) => return Ok(()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(then), Some(now)) => then.cmp(now),
        };
        let (then, now) = (&mut then.keys, &mut now.keys);
        visit(then.pop_front_if(|_| order.is_le()), now.pop_front_if(|_| order.is_ge()))?;
    }
}
