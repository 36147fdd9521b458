//! Lists whose items are separated by commas, and are checked one by one.

use crate::finding::ConfigError;
use crate::shown::redact_value;
use crate::table::Field;
use crate::value::parse::Parsed;

/// Checking stops after this many invalid items. One more error counts the unchecked items, which
/// makes the 20 errors that are shown at most.
const ERRORS_MAX: usize = 19;
/// The longest item, in bytes. In practice this limits only client names and key prefixes, because
/// rate limits and networks are shorter.
const ITEM_MAX: usize = 200;

/// Calls `take` for each item of a list, and reports those that it refuses.
pub(super) fn each(
    field: &Field,
    errors: &mut Vec<ConfigError>,
    mut take: impl FnMut(&str) -> Parsed<()>,
) {
    // Errors quote their item, and a password that contains a comma would be spread over several
    // items. A list that may contain a password is therefore refused as a whole.
    if redact_value(&field.variable, field.text()) != field.text() {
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
