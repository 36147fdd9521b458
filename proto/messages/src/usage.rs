//! Shortens a [`UsageReport`], which shows the size and activity of the store by key prefix, and
//! formats it for a terminal.

use std::cmp::Reverse;

use crate::admin::{KeyGroup, UsageReport};
use crate::words::{bytes, count, counted, milliseconds};

/// How many of the largest keys the text shows by default.
pub const KEYS_SHOWN: usize = 5;
/// The maximum number of prefixes per level that a caller may request.
pub const LIMIT_MAX: u32 = 10_000;

impl UsageReport {
    /// The report without the prefixes below the level `depth`.
    pub fn to_depth(mut self, depth: u32) -> Self {
        self.depth = self.depth.min(depth);
        self.prefixes.retain(|it| it.level <= depth);
        self.omitted.truncate(depth as usize);
        self
    }

    /// Keeps only the `limit` prefixes with the most bytes, in their original order. A prefix is at
    /// least as large as any prefix within it, so the result is still a tree.
    pub fn heaviest(self, limit: usize) -> Self {
        let mut prefixes: Vec<_> = self.prefixes.into_iter().enumerate().collect();
        prefixes.sort_by_key(|(_, it)| Reverse(it.bytes()));
        prefixes.truncate(limit);
        prefixes.sort_by_key(|(at, _)| *at);
        Self { prefixes: prefixes.into_iter().map(|(_, it)| it).collect(), ..self }
    }

    /// The share of a group in the store's bytes, from 0 to 1.
    pub fn share(&self, group: &KeyGroup) -> f64 {
        let total_bytes = self.total.as_ref().map_or(0, KeyGroup::bytes).max(1);
        (group.bytes() as f64 / total_bytes as f64).min(1.0)
    }

    /// Describes how accurate the sizes and the write rates of `groups` are. They may be estimates,
    /// each with a margin of error.
    pub fn accuracy<'g>(&self, groups: impl Iterator<Item = &'g KeyGroup> + Clone) -> String {
        let largest = |error: fn(&KeyGroup) -> u64| groups.clone().map(error).max().unwrap_or(0);
        let sizes = match (largest(|it| it.keys_error), largest(|it| it.bytes_error)) {
            (0, 0) => "Sizes are exact.".to_owned(),
            (0, error) => format!("Sizes are within about {}.", bytes(error)),
            (keys, error) => {
                format!(
                    "Sizes are within {} and about {}.",
                    counted(keys, "key", "keys"),
                    bytes(error)
                )
            }
        };
        let window = milliseconds(self.window_ms);
        match groups.filter_map(|it| it.writes_error).reduce(f64::max) {
            None => sizes,
            Some(0.0) => format!("{sizes} Writes are counted over {window}."),
            Some(error) => {
                format!("{sizes} Writes are sampled over {window}, within {}/s.", rate(error))
            }
        }
    }

    /// Tables of the prefixes and of up to `keys_max` of the largest keys. Names come last in a
    /// line, because they may be long.
    pub fn text(&self, keys_max: usize) -> String {
        let groups = || self.total.iter().chain(&self.prefixes);
        let mut text = self.table("PREFIX", groups()) + &self.accuracy(groups()) + "\n";
        let omitted: u64 = self.omitted.iter().sum();
        if omitted > 0 {
            text += &format!(
                "Not listed: {}.\n",
                counted(omitted, "smaller prefix", "smaller prefixes")
            );
        }
        if !self.largest_keys.is_empty() {
            let largest = self.largest_keys.iter().take(keys_max);
            text += &format!(
                "\n{}{}\n",
                self.table("LARGEST KEYS", largest.clone()),
                self.accuracy(largest)
            );
        }
        if !self.hottest_keys.is_empty() {
            text += &format!("\n{:>10} {:>10}  HOTTEST KEYS\n", "WRITES/S", "ERROR");
            for key in &self.hottest_keys {
                let writes = rate(key.writes_per_second);
                let error = rate(key.writes_error);
                text += &format!("{writes:>10} {error:>10}  {}\n", key.name);
            }
        }
        text
    }

    fn table<'g>(&self, title: &str, groups: impl Iterator<Item = &'g KeyGroup> + Clone) -> String {
        let has_activity = groups.clone().any(|it| it.watchers.is_some());
        let line = |[share, keys, live, history, writes, watchers]: [&str; 6], name: &str| {
            let activity =
                if has_activity { format!(" {writes:>9} {watchers:>9}") } else { String::new() };
            format!("{share:>5} {keys:>12} {live:>10} {history:>10}{activity}  {name}\n")
        };

        let mut text = line(["SHARE", "KEYS", "LIVE", "HISTORY", "WRITES/S", "WATCHERS"], title);
        for group in groups {
            let cells = [
                percent(self.share(group)),
                count(group.keys),
                bytes(group.live_bytes),
                bytes(group.history_bytes),
                group.writes_per_second.map(rate).unwrap_or_default(),
                group.watchers.map(count).unwrap_or_default(),
            ];
            let indent = "  ".repeat(group.level.saturating_sub(1) as usize);
            let name = if group.name.is_empty() { "(all keys)" } else { &group.name };
            let cells = cells.each_ref().map(String::as_str);
            text += &line(cells, &format!("{indent}{name}"));
        }
        text
    }
}

impl KeyGroup {
    /// Live bytes and history.
    pub fn bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.history_bytes)
    }
}

/// A share from 0 to 1: `42%`, or `<1%`.
pub fn percent(share: f64) -> String {
    if share > 0.0 && share < 0.01 { "<1%".to_owned() } else { format!("{:.0}%", share * 100.0) }
}

/// Writes per second: `0.02`, `2.5`, `1,200`.
pub fn rate(per_second: f64) -> String {
    match per_second {
        0.0 => "0".to_owned(),
        ..1.0 => format!("{per_second:.2}"),
        ..10.0 => format!("{per_second:.1}"),
        _ => count(per_second.round() as u64),
    }
}
