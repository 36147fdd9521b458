//! Parses the quotas of `METASTORE_PREFIX_QUOTAS`: `/registry/events/=512MiB/200000keys`.

use super::list::each;
use crate::finding::ConfigError;
use crate::shown::escape_unprintable;
use crate::table::{Field, Fields};
use crate::value::key::unescaped_key;
use crate::value::parse::{self, Parsed, refusal};

/// The number is limited because each quota adds metric series and a line on the status page.
const QUOTAS_MAX: usize = 256;
const EXAMPLE: &str = "write for example /jobs/=64MiB, /jobs/=1000keys or /jobs/=64MiB/1000keys";

/// The quotas on key prefixes. A prefix occurs at most once in each list. Prefixes may be nested,
/// and a key counts toward every quota that matches it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaSettings {
    pub enforced: Vec<PrefixQuota>,
    /// Quotas that are not enforced. Core only counts the writes that they would refuse.
    pub trial: Vec<PrefixQuota>,
}

/// Limits on the live keys with a prefix. At least one limit is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixQuota {
    /// The prefix as it is written. It contains only visible characters.
    pub name: String,
    pub prefix: Vec<u8>,
    pub bytes: Option<i64>,
    pub keys: Option<i64>,
}

impl QuotaSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            enforced: parse_list(&fields.prefix_quotas, errors),
            trial: parse_list(&fields.prefix_quotas_trial, errors),
        }
    }
}

/// The quotas of a list, without those that are invalid. Each error is reported.
fn parse_list(field: &Field, errors: &mut Vec<ConfigError>) -> Vec<PrefixQuota> {
    let mut quotas: Vec<PrefixQuota> = Vec::new();
    each(field, errors, |text| {
        let quota = parse_quota(text)?;
        match quotas.iter().find(|it| it.prefix == quota.prefix) {
            Some(other) => Err(refusal(
                format!("the prefix {} has a quota already", other.name),
                "write both limits in one item, as in /jobs/=64MiB/1000keys",
            )),
            None if quotas.len() == QUOTAS_MAX => {
                Err(refusal("one quota too many", format!("write at most {QUOTAS_MAX} quotas")))
            }
            None => {
                quotas.push(quota);
                Ok(())
            }
        }
    });
    quotas
}

/// Parses one item: `PREFIX=LIMIT`, or `PREFIX=LIMIT/LIMIT` with one limit in bytes and one in
/// keys.
fn parse_quota(text: &str) -> Parsed<PrefixQuota> {
    let (name, limits) =
        text.rsplit_once('=').ok_or_else(|| refusal("it has no limit", EXAMPLE))?;
    let name = name.trim_end();
    check_prefix(name)?;
    let prefix = unescaped_key(name.as_bytes());
    let mut quota = PrefixQuota { name: name.to_owned(), prefix, bytes: None, keys: None };
    for limit in limits.split('/').map(str::trim) {
        let (field, amount) = match strip_keys_unit(&limit.to_ascii_lowercase()) {
            Some(number) => (&mut quota.keys, parse_key_limit(number)?),
            None => (&mut quota.bytes, parse_byte_limit(limit)?),
        };
        if field.is_some() {
            return Err(refusal("it has two limits in the same unit", EXAMPLE));
        }
        *field = Some(i64::try_from(amount).unwrap_or(i64::MAX));
    }
    Ok(quota)
}

/// Returns the text before the unit if the unit of `limit` is `key` or `keys`.
fn strip_keys_unit(limit: &str) -> Option<&str> {
    let (number, after_key) = limit.split_once("key")?;
    (after_key.is_empty() || after_key == "s").then(|| number.trim_end())
}

/// Refuses texts that were probably not meant as a prefix: their quota would never apply.
fn check_prefix(name: &str) -> Parsed<()> {
    if name.is_empty() {
        let remedy = "name a prefix; METASTORE_QUOTA_BACKEND_BYTES limits the whole store";
        return Err(refusal("its prefix is empty", remedy));
    }
    if has_incomplete_escape(name) {
        return Err(refusal(r"its prefix has an incomplete \x", "write two hexadecimal digits"));
    }
    let is_special = |letter: char| letter.is_whitespace() || "=*\"'“”‘’".contains(letter);
    if let Some(letter) = name.chars().find(|it| is_special(*it)) {
        let escape = hex_escape(letter);
        let remedy = format!(
            "separate quotas by commas, and use no quotes or wildcards; write {escape} if the \
             keys contain this character"
        );
        return Err(refusal(format!("its prefix contains {letter:?}"), remedy));
    }
    let has_invisible_character = escape_unprintable(name) != name;
    if has_invisible_character {
        return Err(refusal("its prefix has an invisible character", r"write it as \xNN"));
    }
    Ok(())
}

/// Whether a `\x` in `name` is not followed by two hexadecimal digits.
fn has_incomplete_escape(name: &str) -> bool {
    let begins_with_hex_pair =
        |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    // An escaped backslash does not begin an escape, so only the parts between them are searched.
    let mut after_each_escape = name.split(r"\\").flat_map(|part| part.split(r"\x").skip(1));
    !after_each_escape.all(begins_with_hex_pair)
}

/// Formats each UTF-8 byte of `letter` as `\xNN`.
fn hex_escape(letter: char) -> String {
    let escapes: Vec<_> = letter.to_string().bytes().map(|byte| format!(r"\x{byte:02x}")).collect();
    escapes.concat()
}

fn parse_key_limit(number: &str) -> Parsed<u64> {
    if !parse::is_whole_number(number) {
        return Err(refusal(format!("{number:?} is not a number of keys"), "write it in digits"));
    }
    // A size without a unit is a plain number, so the parser of sizes reads it.
    parse::bytes(number)
}

fn parse_byte_limit(text: &str) -> Parsed<u64> {
    let amount =
        parse::bytes(text).map_err(|_| refusal(format!("{text:?} is no limit"), EXAMPLE))?;
    let (_, after_number) = parse::split_after_number(text);
    let unit = after_number.trim_start();
    // The unit must clearly mean bytes, as `MB` and `Mi` do. `k` and `M` are ambiguous, because
    // Kubernetes uses them for numbers of objects too.
    if unit.ends_with(['b', 'B', 'i']) {
        return Ok(amount);
    }
    let remedy = format!("write {amount}keys or {}", parse::shown_bytes(amount));
    Err(refusal(format!("{text:?} may mean keys or bytes"), remedy))
}

#[cfg(test)]
#[path = "quotas_tests.rs"]
mod tests;
