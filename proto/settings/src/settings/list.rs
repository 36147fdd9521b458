//! Lists whose items are separated by commas, and are checked one by one.

use crate::finding::ConfigError;
use crate::shown::without_users;
use crate::table::Field;
use crate::value::parse::Parsed;

/// A list is checked up to 19 wrong items. With the count of the rest they are all reported.
const ERRORS_MAX: usize = 19;
/// This bounds the names of clients and prefixes. No rate limit and no network is longer.
const ITEM_MAX: usize = 200;

/// Calls `take` for each item of a list, and reports those that it refuses.
pub(super) fn each(
    field: &Field,
    errors: &mut Vec<ConfigError>,
    mut take: impl FnMut(&str) -> Parsed<()>,
) {
    // An error quotes its item, and a password with a comma is in several items.
    if without_users(&field.variable, field.text()) != field.text() {
        let reason = "it has a URL, or a user with a password";
        return errors.push(field.finding(reason, "remove that item"));
    }
    let mut items = field.text().split(',').map(str::trim).filter(|text| !text.is_empty());
    let refused = items.by_ref().filter_map(|item| {
        if item.len() > ITEM_MAX {
            let remedy = format!("separate the items by commas; each may have {ITEM_MAX} bytes");
            return Some(field.finding("an item is too long", remedy));
        }
        let refused = take(item).err()?;
        Some(field.finding(format!("{item:?}: {}", refused.reason), refused.remedy))
    });
    errors.extend(refused.take(ERRORS_MAX));
    let more = items.count();
    if more > 0 {
        let reason = format!("{more} more items are not checked");
        errors.push(field.finding(reason, format!("correct the first {ERRORS_MAX} errors")));
    }
}
