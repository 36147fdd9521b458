//! JSON documents of the HTTP endpoints.

use metastore_settings::escape_unprintable_in_json;
use serde::Serialize;

/// Serializes the value as JSON with all control characters escaped, so that a terminal can show it
/// safely.
pub fn text(value: &impl Serialize) -> String {
    let document = serde_json::to_string(value);
    escape_unprintable_in_json(&document.expect("texts, numbers and lists can always be written"))
}
