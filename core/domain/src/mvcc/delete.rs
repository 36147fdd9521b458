//! Deletes the keys of a range, or the keys of a lease.
//!
//! There may be more keys than fit in memory. A delete therefore reads them in parts, and *spills*
//! each part before it reads the next (`writer.rs`). Adjacent keys are removed together, by one
//! range delete after their last part.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::command::DeleteRange;
use crate::effects::{Deleted, Mutation};
use crate::kv::key::successor;
use crate::view::{Detail, LeaseKeysPage};
use crate::{Fault, KeyRange, KeyValue, View};

use super::Writer;

/// A part of a range ends once its rows have reached this size.
const PART_BYTES: usize = 4 << 20;

/// Fewer adjacent keys are removed one by one. A range delete stays in memory with its first and
/// its last key, which is too much if a few long keys fill a part.
const SPAN_KEYS_MIN: usize = 128;

/// The first rows of a range.
struct Part {
    rows: Vec<KeyValue>,
    /// The rest of the range, if it contains more keys.
    rest: Option<KeyRange>,
}

/// The first and the last key of a run of adjacent keys. Their deletes are in the history, and
/// one range delete will remove the keys.
struct Span {
    first: Bytes,
    last: Bytes,
}

/// Deletes every key of the range, ascending, all at one revision. If there is no key, no revision
/// is made.
pub fn range<V: View>(
    writer: &mut Writer<'_, '_, V>,
    delete: &DeleteRange,
) -> Result<Deleted, Fault> {
    // The metrics count a DeleteRange as one delete, however many keys it removes.
    writer.tally().deletes += 1;
    writer.tally().previous_reads += u32::from(delete.prev_kv);
    // The response reads the deleted versions later, from this position of the history on.
    let previous = delete.prev_kv.then(|| writer.next_position());
    let mut count = 0;
    for range in writer.begin_emptying(&delete.range) {
        count += delete_keys_of(writer, &range)?;
        writer.spill_if_full()?;
    }
    Ok(Deleted { count, previous })
}

/// Deletes the keys of a range, and returns their number.
fn delete_keys_of<V: View>(writer: &mut Writer<'_, '_, V>, range: &KeyRange) -> Result<i64, Fault> {
    let keys_max = writer.keys_per_part();
    let mut count = 0;
    let mut part = read_part(writer.view(), range, keys_max)?;
    loop {
        if let Some(first_row) = part.rows.first()
            && part.rest.is_some()
            && may_begin_span(writer, part.rows.len())
        {
            let first_key = first_row.key.clone();
            return Ok(count + delete_range_in_parts(writer, first_key, part, keys_max)?);
        }
        count += part.rows.len() as i64;
        for kv in part.rows {
            writer.remove(kv.key, kv.version);
        }
        let Some(rest) = part.rest else { return Ok(count) };
        writer.spill()?;
        part = read_part(writer.view(), &rest, keys_max)?;
    }
}

fn may_begin_span<V: View>(writer: &Writer<'_, '_, V>, keys: usize) -> bool {
    keys >= SPAN_KEYS_MIN.min(writer.keys_per_part())
}

/// Deletes a range that has several parts and begins with the key `first`. Each part only adds its
/// deletes to the history. One range delete then removes the keys of all parts. Returns the number
/// of keys.
fn delete_range_in_parts<V: View>(
    writer: &mut Writer<'_, '_, V>,
    first: Bytes,
    first_part: Part,
    keys_max: usize,
) -> Result<i64, Fault> {
    let Part { mut rows, mut rest } = first_part;
    let mut count = rows.len() as i64;
    let mut last = first.clone();
    loop {
        if let Some(kv) = rows.last() {
            last = kv.key.clone();
        }
        add_deletes_to_history(writer, rows);
        let Some(range) = rest else { break };
        writer.spill()?;
        Part { rows, rest } = read_part(writer.view(), &range, keys_max)?;
        count += rows.len() as i64;
    }
    writer.remove_range(first, last);
    Ok(count)
}

/// Deletes the first `limit` keys of a lease. Returns whether those were all of its keys.
///
/// The keys stay attached to the lease until the whole change is written, because after a crash the
/// command is applied again and must find them.
pub fn of_lease<V: View>(
    writer: &mut Writer<'_, '_, V>,
    lease: i64,
    limit: usize,
) -> Result<bool, Fault> {
    // The writer must know that the following deletes belong to the revocation of this lease.
    writer.set_ending_lease(lease);
    let keys_max = writer.keys_per_part();
    let LeaseKeysPage { mut keys, mut has_more } =
        writer.view().lease_keys(lease, &[], keys_max.min(limit))?;
    if !has_more {
        // All keys fit in one part, so each is removed by a mutation of its own.
        tally_lease_deletes(writer, &keys);
        for key in keys {
            remove_if_live(writer, key.clone())?;
            writer.record(Mutation::Detach { lease, key });
        }
        return Ok(true);
    }

    // The keys need several parts, or exceed `limit`. Adjacent keys are collected in a span across
    // parts, and one mutation finally detaches all deleted keys from the lease.
    let mut span = None;
    let mut remaining_limit = limit;
    loop {
        remaining_limit -= keys.len();
        tally_lease_deletes(writer, &keys);
        let last = keys.last().cloned().unwrap_or_default();
        span = delete_leased_part(writer, span, keys)?;
        if !has_more || remaining_limit == 0 {
            if let Some(span) = span {
                writer.remove_range(span.first, span.last);
            }
            writer.record(Mutation::DetachUntil { lease, last });
            return Ok(!has_more);
        }
        writer.spill()?;
        LeaseKeysPage { keys, has_more } =
            writer.view().lease_keys(lease, &successor(&last), keys_max.min(remaining_limit))?;
    }
}

/// Counts each key of a lease as one delete in the metrics.
fn tally_lease_deletes<V: View>(writer: &mut Writer<'_, '_, V>, keys: &[Bytes]) {
    let deletes = &mut writer.tally().deletes;
    *deletes = deletes.saturating_add(u32::try_from(keys.len()).unwrap_or(u32::MAX));
}

/// Deletes some keys of a lease, in ascending order. If no other live key lies between them, they
/// extend `span` or begin a new span. Otherwise each key is removed by a mutation of its own.
/// Returns the span that is still to be removed.
fn delete_leased_part<V: View>(
    writer: &mut Writer<'_, '_, V>,
    span: Option<Span>,
    keys: Vec<Bytes>,
) -> Result<Option<Span>, Fault> {
    let (Some(first), Some(last)) = (keys.first().cloned(), keys.last().cloned()) else {
        return Ok(span);
    };
    if let Some(span) = span {
        if let Some(rows) = read_if_adjacent(writer.view(), successor(&span.last), &keys)? {
            add_deletes_to_history(writer, rows);
            return Ok(Some(Span { first: span.first, last }));
        }
        // The span cannot be extended to these keys, so it is complete.
        writer.remove_range(span.first, span.last);
    }
    if may_begin_span(writer, keys.len())
        && let Some(rows) = read_if_adjacent(writer.view(), first.clone(), &keys)?
    {
        add_deletes_to_history(writer, rows);
        return Ok(Some(Span { first, last }));
    }
    for key in keys {
        remove_if_live(writer, key)?;
    }
    Ok(None)
}

/// Records the deletes of `rows` in the history. The keys stay live until the caller removes their
/// range.
fn add_deletes_to_history<V: View>(writer: &mut Writer<'_, '_, V>, rows: Vec<KeyValue>) {
    for KeyValue { key, version } in rows {
        writer.log_delete(key, version);
    }
}

/// The rows of `keys`, ascending; `None` if another live key lies between `start` and the last of
/// them, or if one of them is not live.
fn read_if_adjacent(
    view: &impl View,
    start: Bytes,
    keys: &[Bytes],
) -> Result<Option<Vec<KeyValue>>, Fault> {
    let Some(last) = keys.last() else { return Ok(None) };
    let mut found = Vec::with_capacity(keys.len());
    let mut has_other_key = false;
    view.scan(&KeyRange::spanning(start, last), Detail::Heads, &mut |row| {
        let expected_key = keys.get(found.len());
        if expected_key.is_none_or(|key| key.as_ref() != row.key) {
            has_other_key = true;
            return ControlFlow::Break(());
        }
        found.push(row.to_owned());
        ControlFlow::Continue(())
    })?;
    let are_adjacent = !has_other_key && found.len() == keys.len();
    Ok(are_adjacent.then_some(found))
}

fn remove_if_live<V: View>(writer: &mut Writer<'_, '_, V>, key: Bytes) -> Result<(), Fault> {
    if let Some(version) = writer.view().live(&key)? {
        writer.remove(key, version);
    }
    Ok(())
}

/// Reads the first live keys of `range`, up to `limit` keys or about [`PART_BYTES`].
fn read_part(view: &impl View, range: &KeyRange, limit: usize) -> Result<Part, Fault> {
    if let Some(key) = range.as_single() {
        let version = view.live(key)?;
        let found = version.map(|version| KeyValue { key: key.clone(), version });
        return Ok(Part { rows: found.into_iter().collect(), rest: None });
    }
    let mut found = Vec::new();
    let mut bytes = 0;
    let mut rest = None;
    view.scan(range, Detail::Heads, &mut |row| {
        if found.len() == limit || bytes >= PART_BYTES {
            rest = Some(range.starting_at(Bytes::copy_from_slice(row.key)));
            return ControlFlow::Break(());
        }
        bytes += row.key.len() + row.fields.len();
        found.push(row.to_owned());
        ControlFlow::Continue(())
    })?;
    Ok(Part { rows: found, rest })
}
