//! Parses numbers, sizes, durations and other simple values, and formats sizes and durations. Each
//! parser says in its error what to write instead.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A parsed value, or why the text is invalid.
pub(crate) type Parsed<T> = Result<T, Refusal>;

/// What is wrong with a text, and what to write instead.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: String,
    pub(crate) remedy: String,
}

pub(crate) fn refusal(reason: impl Into<String>, remedy: impl Into<String>) -> Refusal {
    Refusal { reason: reason.into(), remedy: remedy.into() }
}

/// Parses a cluster id. `remedy` says where the operator finds the right one.
pub(crate) fn cluster_id(text: &str, remedy: &str) -> Parsed<u64> {
    let id = u64::from_str_radix(text, 16).ok().filter(|id| *id != 0);
    id.ok_or_else(|| refusal("not a hexadecimal cluster id", remedy))
}

/// The longest duration, a hundred years. Adding a longer one to a point in time might overflow.
const LONGEST: Duration = Duration::from_secs(876_000 * 3600);

/// The most digits after the decimal point of a size.
const SIZE_DECIMALS_MAX: u32 = 9;

/// The spellings of each unit, and its length in seconds. These are Go's units, plus days and
/// weeks.
const UNITS: [(&[&str], f64); 8] = [
    (&["w", "week", "weeks"], 604_800.0),
    (&["d", "day", "days"], 86_400.0),
    (&["h", "hr", "hour", "hours"], 3600.0),
    (&["m", "min", "minute", "minutes"], 60.0),
    (&["s", "sec", "second", "seconds"], 1.0),
    (&["ms", "msec"], 1e-3),
    (&["us", "µs", "\u{3bc}s"], 1e-6),
    (&["ns"], 1e-9),
];

/// A member's name. It has no `,` or `=`, because it appears in `name=url` lists.
pub(crate) fn name(text: &str) -> Parsed<String> {
    if text.contains([',', '=']) {
        let reason = "names are written in lists of name=url";
        return Err(refusal(reason, "write it without commas and equals signs"));
    }
    Ok(text.to_owned())
}

/// Any text.
pub(crate) fn text(text: &str) -> Parsed<String> {
    Ok(text.to_owned())
}

/// Numbers with units, as in Go and etcd: `500ms`, `10s`, `1h30m`, `0.5h`; also `7d` and
/// `1h 30m`. Only 0 needs no unit.
pub(crate) fn duration(text: &str) -> Parsed<Duration> {
    match sum_of_parts(text)? {
        sum if sum > LONGEST => {
            Err(refusal("longer than a hundred years", "write at most 876000h"))
        }
        sum => Ok(sum),
    }
}

/// Adds up the parts of a duration, such as `1h` and `30m`, without checking the limit.
fn sum_of_parts(text: &str) -> Parsed<Duration> {
    let text = text.strip_prefix('+').unwrap_or(text);
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let (mut sum, mut rest) = duration_part(text)?;
    while !rest.is_empty() {
        let (part, next) = duration_part(rest)?;
        sum = sum.saturating_add(part);
        rest = next;
    }
    Ok(sum)
}

/// The first number with its unit, and the rest of the text.
fn duration_part(text: &str) -> Parsed<(Duration, &str)> {
    let (number, after) = split_after_number(text);
    let (unit, rest) = after.split_at(after.find(is_digit_or_point).unwrap_or(after.len()));
    let unit = UNITS.iter().find(|(names, _)| names.contains(&unit.trim()));
    let (Ok(number), Some((_, unit_seconds))) = (number.parse::<f64>(), unit) else {
        let remedy = "write a number with a unit (ms, s, m, h, d), for example 500ms";
        return Err(refusal("not a duration", remedy));
    };
    Ok((Duration::try_from_secs_f64(number * unit_seconds).unwrap_or(Duration::MAX), rest))
}

/// Splits `text` after its leading digits and decimal points.
pub(crate) fn split_after_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|it| !is_digit_or_point(it)).unwrap_or(text.len()))
}

fn is_digit_or_point(letter: char) -> bool {
    letter.is_ascii_digit() || letter == '.'
}

/// A duration; a number without a unit is milliseconds.
pub(crate) fn milliseconds(text: &str) -> Parsed<Duration> {
    match whole_number(text) {
        Some(number) => duration(&format!("{number}ms")),
        None => duration(text),
    }
}

/// Parses a duration. A number without a unit means seconds, and is capped at a hundred years.
pub(crate) fn seconds(text: &str) -> Parsed<Duration> {
    match whole_number(text) {
        Some(number) => Ok(Duration::from_secs(number).min(LONGEST)),
        None => duration(text),
    }
}

/// Parses any duration that etcd accepts. A negative duration becomes 0, and a long one is capped
/// at a hundred years.
pub(crate) fn signed_duration(text: &str) -> Parsed<Duration> {
    match text.strip_prefix('-') {
        Some(negative) => sum_of_parts(negative).map(|_| Duration::ZERO),
        None => sum_of_parts(text).map(|sum| sum.min(LONGEST)),
    }
}

/// A number in the forms of Go's flags: `4096`, `+4096`, `4_096`, `0x1000`, `010000`, `0b1`.
fn whole_number(text: &str) -> Option<u64> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let (radix, digits) = match text.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        Some(_) if text.starts_with('0') => (8, text.as_str()),
        _ => (10, text.as_str()),
    };
    u64::from_str_radix(digits, radix).ok()
}

/// Whether `text` consists only of decimal digits. [`whole_number`] accepts other forms too.
pub(crate) fn is_whole_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Formats a duration as an operator would write it: `500ms`, `10s`, `1h30m`.
pub(crate) fn shown(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let nanos = u64::from(duration.subsec_nanos());
    let parts = [
        (seconds / 3600, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
        (nanos / 1_000_000, "ms"),
        (nanos / 1000 % 1000, "us"),
        (nanos % 1000, "ns"),
    ];
    let parts = parts.iter().filter(|(number, _)| *number > 0);
    let text: String = parts.map(|(number, unit)| format!("{number}{unit}")).collect();
    if text.is_empty() { "0".to_owned() } else { text }
}

/// Returns a parser for durations of at least `least`.
pub(crate) fn duration_at_least(least: Duration) -> impl Fn(&str) -> Parsed<Duration> {
    move |text| match duration(text)? {
        given if given < least => {
            Err(refusal("too short", format!("write at least {}", shown(least))))
        }
        given => Ok(given),
    }
}

/// Bytes: a number, alone or with K, M, G, T or KB, MB, GB, TB (powers of 1000), or with KiB, MiB,
/// GiB, TiB (powers of 1024). With a unit it may have decimals: `1.5GiB`.
pub(crate) fn bytes(text: &str) -> Parsed<u64> {
    if let Some(bytes) = whole_number(text) {
        return Ok(bytes);
    }
    let refused = || refusal("not a number of bytes", "write for example 1048576, 64MiB or 2GB");
    let (number, unit) = split_after_number(text);
    // An empty unit is refused here. It means that `whole_number` has rejected the number, as it
    // does the invalid octal 0900.
    let factor = byte_unit(unit.trim_start()).ok_or_else(refused)?;

    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    // A fraction is refused with the unit `B`, whose factor is 1.
    let decimals_max = if factor > 1 { SIZE_DECIMALS_MAX } else { 0 };
    let places = u32::try_from(decimals.len()).map_err(|_| refused())?;
    if places > decimals_max {
        return Err(refused());
    }
    // The number is `scaled / scale`, which avoids floating point: 1.5 is 15 / 10.
    let scale = 10_u128.pow(places);
    let scaled: u64 = format!("{whole}{decimals}").parse().map_err(|_| refused())?;
    // The result is rounded up, as in Kubernetes, so that a small fraction does not become 0.
    let bytes = (u128::from(scaled) * u128::from(factor)).div_ceil(scale);
    u64::try_from(bytes).map_err(|_| too_many_bytes())
}

/// As an operator would write it, always with a unit: `64MiB`, `1500KB`, `1025B`.
pub(crate) fn shown_bytes(bytes: u64) -> String {
    let units = ["TiB", "GiB", "MiB", "KiB", "TB", "GB", "MB", "KB"];
    let exact = units.iter().find_map(|unit| {
        let factor = byte_unit(unit)?;
        (bytes >= factor && bytes.is_multiple_of(factor))
            .then(|| format!("{}{unit}", bytes / factor))
    });
    exact.unwrap_or_else(|| format!("{bytes}B"))
}

fn too_many_bytes() -> Refusal {
    refusal("larger than any disk", "write a smaller number")
}

fn byte_unit(unit: &str) -> Option<u64> {
    match unit.to_ascii_lowercase().as_str() {
        "b" => Some(1),
        "k" | "kb" => Some(1000),
        "m" | "mb" => Some(1000_u64.pow(2)),
        "g" | "gb" => Some(1000_u64.pow(3)),
        "t" | "tb" => Some(1000_u64.pow(4)),
        "ki" | "kib" => Some(1 << 10),
        "mi" | "mib" => Some(1 << 20),
        "gi" | "gib" => Some(1 << 30),
        "ti" | "tib" => Some(1 << 40),
        _ => None,
    }
}

/// etcd's retention by time: a duration, or a number of hours.
pub(crate) fn retained_time(text: &str) -> Parsed<Duration> {
    let is_hours = is_whole_number(text.strip_prefix('+').unwrap_or(text));
    let unit = if is_hours { "h" } else { "" };
    signed_duration(&format!("{text}{unit}")).map_err(|_| {
        let remedy = "write hours or a duration, for example 8 or 30m";
        refusal(wrong_retention("neither hours nor a duration"), remedy)
    })
}

/// etcd's retention by revisions. As in etcd, a duration counts as many revisions as it has
/// nanoseconds.
pub(crate) fn retained_revisions(text: &str) -> Parsed<i64> {
    let nanoseconds = |time: Duration| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    // Unlike the numbers of other flags, etcd reads this one as decimal, also with a leading 0.
    if let Ok(number) = text.parse::<i64>()
        && number >= 0
    {
        return Ok(number);
    }
    signed_duration(text).map(nanoseconds).map_err(|_| {
        refusal(wrong_retention("not a number of revisions"), "write a number, for example 10000")
    })
}

/// The reason for an invalid retention. It begins like etcd's error, so a search finds both.
fn wrong_retention(why: &str) -> String {
    format!("error parsing CompactionRetention: {why}")
}

/// A sampling rate in parts per million. The text is a whole number of millionths as in etcd, a
/// percentage (`1%`), or a fraction (`0.01`).
pub(crate) fn millionths(text: &str) -> Parsed<u32> {
    const ALL: f64 = 1e6;
    if let Some(millionths) = whole_number(text) {
        // As in etcd, a larger number means all calls.
        return Ok(millionths.min(1_000_000) as u32);
    }
    let (number, factor) = match text.strip_suffix('%') {
        Some(percent) => (percent.trim_end(), ALL / 100.0),
        None => (text, ALL),
    };
    // Refuse `inf`, but accept exponents: Helm writes a small fraction as 5e-05.
    let begins_like_number = number.starts_with(is_digit_or_point);
    let Some(number) = number.parse::<f64>().ok().filter(|_| begins_like_number) else {
        let remedy = "write a number in a million, as in 10000, or 1%, or 0.01";
        return Err(refusal("not a sampling rate", remedy));
    };
    let millionths = number * factor;
    if millionths > ALL {
        return Err(refusal("more than all calls", "write at most 100%"));
    }
    // The result is rounded, so that 0.000001 is one in a million.
    Ok(millionths.round() as u32)
}

/// At least one byte.
pub(crate) fn positive_bytes(text: &str) -> Parsed<u64> {
    match bytes(text)? {
        0 => Err(refusal("no request would be accepted", "write for example 1572864")),
        bytes => Ok(bytes),
    }
}

/// Bytes, possibly negative.
pub(crate) fn signed_bytes(text: &str) -> Parsed<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text),
    };
    i64::try_from(sign * i128::from(bytes(digits)?)).map_err(|_| too_many_bytes())
}

/// Returns a parser for whole numbers in `range`.
pub(crate) fn count<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Parsed<T>
where
    T: TryFrom<u64> + PartialOrd + std::fmt::Display,
{
    move |text| match whole_number(text).and_then(|number| T::try_from(number).ok()) {
        Some(given) if range.contains(&given) => Ok(given),
        _ => {
            let remedy = format!("write a number from {} to {}", range.start(), range.end());
            Err(refusal("not a whole number, or out of range", remedy))
        }
    }
}

/// `true` or `false`; also `t`/`f`, `1`/`0`, `yes`/`no` and `on`/`off`, in any case.
pub(crate) fn boolean(text: &str) -> Parsed<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" | "yes" | "on" => Ok(true),
        "false" | "f" | "0" | "no" | "off" => Ok(false),
        _ => Err(refusal("neither true nor false", "write true or false")),
    }
}

/// Parses METASTORE_FORCE_NEW_CLUSTER into the number of the recovery: `false` is 0, `true` is 1,
/// and later recoveries are written as 2, 3 and so on.
pub(crate) fn recovery(text: &str) -> Parsed<u32> {
    let remedy = "write true or false, or the number that core's log gives for a further recovery";
    let number = boolean(text).map(u32::from).or_else(|_| count(2..=u32::MAX - 1)(text));
    number.map_err(|_| refusal("neither true nor false", remedy))
}

/// An IP address with a port. As in Go, no host means every address. It may be written as a URL, as
/// etcd's `--listen-metrics-urls` is.
pub(crate) fn address(text: &str) -> Parsed<SocketAddr> {
    let refused = |_| refusal("not an IP address and a port", "write for example [::]:2381");
    let text = text.strip_prefix("http://").map_or(text, |it| it.strip_suffix('/').unwrap_or(it));
    match text.split_once(':') {
        Some(("", port)) => format!("[::]:{port}").parse(),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            format!("127.0.0.1:{port}").parse()
        }
        Some(_) | None => text.parse(),
    }
    .map_err(refused)
}

#[cfg(test)]
#[path = "parse_tests.rs"]
mod tests;
