//! A compressed list of the names of stored log segments. Each segment continues the log of its
//! predecessor, as in a chain, so an element of the list is called a *link*.
//!
//! A year of log has three million segments, whose names take 240 MiB as structs. Most fields of a
//! name can be predicted from the previous name. The list therefore consists of encoded *blocks*
//! that store only the differences, in about 19 bytes for each segment. Slicing or filtering a list
//! does not copy its blocks.

use std::ops::Range;
use std::sync::Arc;

use prost::encoding::{decode_varint, encode_varint};

use crate::format::names::{Id, SegmentName};

/// The maximum number of links in a block. A lookup by position decodes one block.
const BLOCK_LINKS: usize = 128;
/// The segments of a listing are sorted and compressed in batches of this size.
const BATCH_LINKS: usize = 16_384;

/// A stored segment as an element of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub segment: SegmentName,
    /// The last entry that is used from the segment. It is below `segment.last` if the next link
    /// overlaps this one, and supplies the remaining entries.
    pub last: u64,
    /// When the object was written, by the object store's clock. It is recorded only for a segment
    /// with uncertain times, and is otherwise 0.
    pub written_ms: i64,
}

impl Link {
    pub(crate) fn of_whole_segment(segment: SegmentName) -> Self {
        Self { segment, last: segment.last, written_ms: 0 }
    }

    /// Whether the link uses its segment up to the last entry, to which the time, the revision and
    /// the checksum in the segment's name refer. That is not so if the next segment overlaps it.
    pub(super) fn is_whole(&self) -> bool {
        self.last == self.segment.last
    }

    /// An upper bound for the times of the segment's entries. The time in the name alone is too
    /// early if a clock was behind.
    pub(super) fn latest_ms(&self) -> i64 {
        self.segment.until_ms.max(self.written_ms)
    }
}

/// A list of links. It consists of ranges of encoded blocks, which several lists may share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links {
    parts: Vec<Part>,
}

/// One or more adjacent links of a block.
#[derive(Clone, Debug)]
struct Part {
    block: Arc<[u8]>,
    /// The positions of these links among the links of the block.
    range: Range<usize>,
    /// The number of links in the parts before it.
    position: usize,
    /// If set, this overrides [`Link::last`] in the last link of the part.
    cut: Option<u64>,
}

impl Part {
    fn links(&self) -> impl Iterator<Item = Link> {
        let links = decode(&self.block).enumerate().take(self.range.end).skip(self.range.start);
        links.map(|(index, link)| match self.cut {
            Some(last) if index + 1 == self.range.end => Link { last, ..link },
            _ => link,
        })
    }

    fn first(&self) -> Option<Link> {
        self.links().next()
    }

    fn end(&self) -> usize {
        self.position + self.range.len()
    }
}

impl Links {
    pub(crate) fn len(&self) -> usize {
        self.parts.last().map_or(0, Part::end)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Link> {
        // A block can be decoded only forward, so each part is collected to allow both directions.
        self.parts.iter().flat_map(|part| Vec::from_iter(part.links()))
    }

    pub(crate) fn get(&self, position: usize) -> Option<Link> {
        let part = self.parts_from(position).first()?;
        part.links().nth(position - part.position)
    }

    pub(crate) fn last(&self) -> Option<Link> {
        self.parts.last()?.links().last()
    }

    /// As [`slice::partition_point`].
    pub(crate) fn partition_point(&self, holds: impl Fn(&Link) -> bool) -> usize {
        let matching_parts =
            self.parts.partition_point(|part| part.first().is_none_or(|first| holds(&first)));
        let part = matching_parts.checked_sub(1).and_then(|index| self.parts.get(index));
        part.map_or(0, |part| part.position + part.links().take_while(holds).count())
    }

    /// Returns the links at `positions`. Positions beyond the end are ignored.
    pub(crate) fn slice(&self, positions: Range<usize>) -> Self {
        let mut slice = Self::default();
        slice.extend_from(self, positions);
        slice
    }

    pub(crate) fn split_at(&self, position: usize) -> (Self, Self) {
        (self.slice(0..position), self.slice(position..self.len()))
    }

    pub(crate) fn filter(&self, keeps: impl Fn(&Link) -> bool) -> Self {
        let mut kept = Self::default();
        let mut start = 0;
        for (dropped, _) in self.iter().enumerate().filter(|(_, link)| !keeps(link)) {
            kept.extend_from(self, start..dropped);
            start = dropped + 1;
        }
        kept.extend_from(self, start..self.len());
        kept
    }

    pub(super) fn extend_from(&mut self, other: &Self, positions: Range<usize>) {
        if positions.is_empty() {
            return;
        }
        let parts = other.parts_from(positions.start).iter();
        for part in parts.take_while(|part| part.position < positions.end) {
            let skipped = positions.start.saturating_sub(part.position);
            let left_out = part.end().saturating_sub(positions.end);
            let range = part.range.start + skipped..part.range.end - left_out;
            let cut = if left_out == 0 { part.cut } else { None };
            self.push(Part { range, cut, ..part.clone() });
        }
    }

    /// Shortens the last link so that it ends with the entry `last`.
    pub(super) fn cut(&mut self, last: u64) {
        if let Some(part) = self.parts.last_mut() {
            part.cut = Some(last);
        }
    }

    fn parts_from(&self, position: usize) -> &[Part] {
        let start = self.parts.partition_point(|part| part.end() <= position);
        let (_, rest) = self.parts.split_at(start);
        rest
    }

    fn push(&mut self, part: Part) {
        self.parts.push(Part { position: self.len(), ..part });
    }

    /// Encodes `links` into blocks of about equal size, and appends them. The links must be whole
    /// segments, because the encoding omits [`Link::last`].
    fn compress(&mut self, links: &[Link]) {
        if links.is_empty() {
            return;
        }
        let blocks = links.len().div_ceil(BLOCK_LINKS);
        let links_per_block = links.len().div_ceil(blocks);
        for links in links.chunks(links_per_block) {
            self.push(Part { block: encode(links), range: 0..links.len(), position: 0, cut: None });
        }
    }
}

impl PartialEq for Links {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Links {}

/// Builds a sorted list from whole segments. A directory, and some object stores, list them in any
/// order.
#[derive(Default)]
pub(crate) struct Sorter {
    sorted: Links,
    batch: Vec<Link>,
}

impl Sorter {
    pub(crate) fn add(&mut self, link: Link) {
        self.batch.push(link);
        if self.batch.len() == BATCH_LINKS {
            self.merge_batch();
        }
    }

    pub(crate) fn finish(mut self) -> Links {
        self.merge_batch();
        self.sorted
    }

    /// Merges the batch into the sorted list. Only the blocks that receive new segments are encoded
    /// again.
    fn merge_batch(&mut self) {
        self.batch.sort_unstable();
        let mut rest = self.batch.as_slice();
        let mut parts = std::mem::take(&mut self.sorted.parts).into_iter().peekable();
        while let Some(part) = parts.next() {
            // A part receives the new links that sort before the next part.
            let next_start = parts.peek().and_then(Part::first);
            let belongs_to_part = |link: &&Link| next_start.is_none_or(|start| **link < start);
            let count = rest.iter().take_while(belongs_to_part).count();
            let (new, later) = rest.split_at(count);
            rest = later;
            if new.is_empty() {
                self.sorted.push(part);
            } else {
                let mut links: Vec<_> = part.links().chain(new.iter().copied()).collect();
                links.sort();
                self.sorted.compress(&links);
            }
        }
        self.sorted.compress(rest);
        self.batch.clear();
    }
}

/// A link as an array of numbers. The fields that usually change come first, so that the bit mask
/// of the changed fields usually takes one byte.
type Fields = [u64; 11];

fn to_fields(&Link { segment, written_ms, .. }: &Link) -> Fields {
    [
        segment.last,
        segment.checksum.0,
        segment.first_ms.cast_unsigned(),
        segment.until_ms.cast_unsigned(),
        segment.revision.cast_unsigned(),
        written_ms.cast_unsigned(),
        segment.member.0,
        segment.first,
        segment.follows.0,
        segment.number.into(),
        segment.timeline.0,
    ]
}

fn from_fields(fields: Fields) -> Link {
    let [last, checksum, first_ms, until_ms, revision, written_ms, seldom_changed @ ..] = fields;
    let [member, first, follows, number, timeline] = seldom_changed;
    let segment = SegmentName {
        timeline: Id(timeline),
        last,
        first,
        follows: Id(follows),
        checksum: Id(checksum),
        first_ms: first_ms.cast_signed(),
        until_ms: until_ms.cast_signed(),
        revision: revision.cast_signed(),
        member: Id(member),
        number: number as u32,
    };
    Link { segment, last, written_ms: written_ms.cast_signed() }
}

/// Predicts the fields of the link that follows `link`.
fn expected_after(link: &Link) -> Fields {
    let segment = SegmentName {
        first: link.segment.last.wrapping_add(1),
        follows: link.segment.checksum,
        number: link.segment.number.wrapping_add(1),
        ..link.segment
    };
    to_fields(&Link { segment, ..*link })
}

/// Encodes each link as a bit mask of the fields that differ from the prediction, followed by those
/// differences.
fn encode(links: &[Link]) -> Arc<[u8]> {
    let mut block = Vec::new();
    let mut expected = Fields::default();
    for link in links {
        let pairs = to_fields(link).into_iter().zip(expected);
        let differences = pairs.map(|(field, expected)| field.wrapping_sub(expected));
        let changed = differences.enumerate().filter(|(_, difference)| *difference != 0);
        encode_varint(changed.clone().map(|(bit, _)| 1 << bit).sum(), &mut block);
        for (_, difference) in changed {
            encode_varint(difference, &mut block);
        }
        expected = expected_after(link);
    }
    block.into()
}

fn decode(mut block: &[u8]) -> impl Iterator<Item = Link> {
    let mut fields = Fields::default();
    std::iter::from_fn(move || {
        let mask = decode_varint(&mut block).ok()?;
        for (bit, field) in fields.iter_mut().enumerate() {
            if mask >> bit & 1 == 1 {
                *field = field.wrapping_add(decode_varint(&mut block).ok()?);
            }
        }
        let link = from_fields(fields);
        fields = expected_after(&link);
        Some(link)
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_list_behaves_as_a_sorted_vector(
            batches in vec(vec(any::<Fields>().prop_map(from_fields), 0..300), 0..4),
            start in 0..500_usize,
            length in 0..500_usize,
        ) {
            let mut sorter = Sorter::default();
            for batch in &batches {
                batch.iter().for_each(|link| sorter.add(*link));
                sorter.merge_batch();
            }
            let mut all = batches.concat();
            all.sort();
            let keeps = |link: &Link| !link.segment.number.is_multiple_of(50);
            let mut links = sorter.finish().filter(keeps).slice(start..start + length);
            let mut expected: Vec<_> = all.into_iter().filter(keeps).skip(start).take(length).collect();
            links.cut(7);
            if let Some(last) = expected.last_mut() {
                last.last = 7;
            }
            prop_assert_eq!((links.len(), links.last()), (expected.len(), expected.last().copied()));
            prop_assert!(links.iter().rev().eq(expected.iter().rev().copied()));
            for (position, link) in expected.iter().enumerate().step_by(17) {
                prop_assert_eq!(links.get(position), Some(*link));
                prop_assert_eq!(links.partition_point(|other| other < link), position);
                let (before, after) = links.split_at(position);
                prop_assert!(before.iter().chain(after.iter()).eq(expected.iter().copied()));
            }
        }
    }

    #[test]
    fn a_segment_of_a_busy_cluster_takes_about_20_bytes_in_any_order_of_the_listing() {
        const SEGMENTS: u32 = 40_000;
        let checksum = |number: u32| Id(u64::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for step in [1, 7919] {
            let mut sorter = Sorter::default();
            for number in (0..SEGMENTS).map(|place| place * step % SEGMENTS) {
                let first_ms = 1_800_000_000_000 + i64::from(number) * 10_000;
                sorter.add(Link::of_whole_segment(SegmentName {
                    timeline: Id(1 << 32),
                    first: u64::from(number) * 5000 + 1,
                    last: u64::from(number + 1) * 5000,
                    follows: checksum(number),
                    checksum: checksum(number + 1),
                    first_ms,
                    until_ms: first_ms + 9990,
                    revision: i64::from(number) * 4000,
                    member: Id(u64::MAX),
                    number,
                }));
            }
            let links = sorter.finish();
            assert!(links.iter().map(|link| link.segment.number).eq(0..SEGMENTS));
            let bytes: usize =
                links.parts.iter().map(|part| part.block.len() + size_of::<Part>()).sum();
            assert!(bytes < 21 * links.len(), "{bytes} bytes");
        }
    }
}
