//! Evaluates the conditions (etcd's `Compare`) of a transaction, and estimates their cost.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use crate::command::{Compare, Operand, Relation};
use crate::kv::version::Fields;
use crate::view::Detail;
use crate::{At, Fault, Order, Timeline, View};

/// Starting the scan of a range takes about as long as reading 64 rows.
const SCAN_START_ROWS: i64 = 64;
/// Reading 256 bytes of a large value, which is stored apart from its row, takes about as long as
/// reading a row.
const APART_BYTES_PER_ROW: usize = 256;

/// Whether the condition holds for the key, or for every key of the range.
///
/// For a key that does not exist, and for a range without keys, all numbers count as zero, and a
/// condition on the value never holds.
pub fn holds(view: &impl View, compare: &Compare) -> Result<bool, Fault> {
    if let Some(key) = compare.range.as_single() {
        let version = view.live(key)?;
        let version = match compare.operand {
            Operand::Value(_) => version.map(|version| view.whole(version)).transpose()?,
            _ => version,
        };
        return Ok(holds_for(compare, version.as_ref().map(|version| version.fields())));
    }
    let mut has_keys = false;
    let mut all_hold = true;
    if !compare.range.is_empty() {
        let detail = match compare.operand {
            Operand::Value(_) => Detail::Whole,
            _ => Detail::Heads,
        };
        view.scan(&compare.range, detail, &mut |row| {
            has_keys = true;
            all_hold = holds_for(compare, Some(row.fields()));
            // Some conditions, such as `version > 0`, have the same result for every existing key.
            // The first key then decides.
            if all_hold && !compare.has_same_result_for_all_keys() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
    }
    Ok(if has_keys { all_hold } else { holds_for(compare, None) })
}

/// Estimates the cost of the conditions, as a number of rows to read. Counting stops once the cost
/// exceeds `cost_max`.
pub fn estimate_rows(
    view: &impl Timeline,
    compares: &[Compare],
    cost_max: i64,
) -> Result<i64, Fault> {
    let mut cost = 0;
    for compare in compares {
        if cost > cost_max {
            break;
        }
        cost += SCAN_START_ROWS;
        if !matches!(compare.operand, Operand::Value(_)) {
            cost += view.count(&compare.range, At::Now)?;
            continue;
        }
        view.scan_at(Order::Ascending, &compare.range, At::Now, Detail::Heads, &mut |row| {
            let apart_bytes = row.fields().apart.map_or(0, |apart| apart.len);
            cost += 1 + (apart_bytes / APART_BYTES_PER_ROW) as i64;
            if cost > cost_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(cost)
}

/// Evaluates the condition for one key. `fields` is `None` if the key does not exist.
fn holds_for(compare: &Compare, fields: Option<Fields<'_>>) -> bool {
    let missing = fields.is_none();
    let fields = fields.unwrap_or_default();
    let ordering = match &compare.operand {
        Operand::Version(operand) => fields.version.cmp(operand),
        Operand::Create(operand) => fields.create.cmp(operand),
        Operand::Modified(operand) => fields.modified.cmp(operand),
        Operand::Lease(operand) => fields.lease.cmp(operand),
        Operand::Value(_) if missing => return false,
        Operand::Value(operand) => fields.value.cmp(operand.as_ref()),
        // As in etcd, a target that is not known compares as equal for every key.
        Operand::Unknown => Ordering::Equal,
    };
    match compare.relation {
        Relation::Equal => ordering == Ordering::Equal,
        Relation::NotEqual => ordering != Ordering::Equal,
        Relation::Greater => ordering == Ordering::Greater,
        Relation::Less => ordering == Ordering::Less,
        Relation::Any => true,
    }
}
