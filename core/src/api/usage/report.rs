//! Builds the report on the usage by key prefix from a scan of the store, a random sample of recent
//! writes, and the counts of watchers. It performs no I/O.

use std::collections::HashMap;

use metastore_domain::usage::names::{DEPTH_MAX, prefixes, shown};
use metastore_domain::usage::{Group, Rate, Size, WriteSample};
use metastore_messages::admin as pb;

use crate::store::read::usage::Scanned;

/// The number of most frequently written keys that a report lists.
const HOTTEST: usize = 10;

// The settings cannot depend on the domain crate, so they have their own copy of this limit.
const _: () = assert!(DEPTH_MAX == metastore_settings::USAGE_DEPTH_MAX as usize);

/// The writes and watchers of a running store, which a scan cannot show.
#[derive(Debug)]
pub struct Activity<'s> {
    /// `None` if writes are not sampled.
    writes: Option<WriteSample>,
    now_ms: i64,
    /// The prefix that was scanned.
    prefix: &'s [u8],
    /// The number of watchers for the scanned prefix, and for each prefix that the scan has found
    /// below it.
    watchers: HashMap<&'s [u8], u64>,
}

impl<'s> Activity<'s> {
    pub fn new(scanned: &'s Scanned, writes: Option<WriteSample>, now_ms: i64) -> Self {
        let names = scanned.sizes.prefixes.iter().map(|it| it.name.as_slice());
        let prefix = &scanned.sizes.prefix[..];
        Self { writes, now_ms, prefix, watchers: names.chain([prefix]).map(|it| (it, 0)).collect() }
    }

    /// Counts a watcher whose range begins at `key`.
    pub fn add_watcher(&mut self, key: &[u8]) {
        let scanned_prefix = Some(self.prefix).filter(|prefix| key.starts_with(prefix));
        for prefix in prefixes(key, self.prefix).chain(scanned_prefix) {
            if let Some(count) = self.watchers.get_mut(prefix) {
                *count += 1;
            }
        }
    }

    fn rate(&self, prefix: &[u8]) -> Option<Rate> {
        self.writes.as_ref().map(|writes| match prefix {
            [] => writes.total(self.now_ms),
            _ => writes.rate(self.now_ms, |key| key.starts_with(prefix)),
        })
    }
}

/// Builds the report on the prefixes, the largest keys and the most frequently written keys. The
/// fields for the scan's timing are left unset.
pub fn report(scanned: &Scanned, activity: Option<&Activity<'_>>) -> pb::UsageReport {
    let group_with_sizes = |name: &[u8], size: &Size| pb::KeyGroup {
        name: shown(name),
        keys: size.keys,
        live_bytes: size.live_bytes,
        history_bytes: size.history_bytes,
        keys_error: scanned.changed_keys,
        bytes_error: scanned.changed_bytes + size.history_error,
        ..pb::KeyGroup::default()
    };
    let group_with_activity = |name: &[u8], size: &Size| {
        let rate = activity.and_then(|it| it.rate(name));
        pb::KeyGroup {
            level: prefixes(name, &scanned.sizes.prefix).count() as u32,
            writes_per_second: rate.map(|it| it.per_second),
            writes_error: rate.map(|it| it.error),
            watchers: activity.and_then(|it| it.watchers.get(name).copied()),
            ..group_with_sizes(name, size)
        }
    };
    let hot_key = |(key, rate): (&[u8], Rate)| pb::HotKey {
        name: shown(key),
        writes_per_second: rate.per_second,
        writes_error: rate.error,
    };
    let sizes = &scanned.sizes;
    let mut hottest_keys = Vec::new();
    let mut window_ms = 0;
    if let Some(Activity { writes: Some(sample), now_ms, .. }) = activity {
        hottest_keys =
            sample.hottest(*now_ms, &sizes.prefix, HOTTEST).into_iter().map(hot_key).collect();
        window_ms = sample.window_ms(*now_ms).unsigned_abs();
    }
    pb::UsageReport {
        revision: scanned.revision,
        window_ms,
        depth: DEPTH_MAX as u32,
        total: Some(group_with_activity(&sizes.prefix, &sizes.total)),
        prefixes: sizes
            .prefixes
            .iter()
            .map(|Group { name, size }| group_with_activity(name, size))
            .collect(),
        largest_keys: sizes
            .keys
            .iter()
            .map(|Group { name, size }| group_with_sizes(name, size))
            .collect(),
        hottest_keys,
        omitted: sizes.omitted.into(),
        ..pb::UsageReport::default()
    }
}

#[cfg(test)]
mod tests {
    use metastore_domain::usage::names::escaped;
    use metastore_settings::unescaped_key;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_name_can_be_typed_as_it_is_shown(bytes: Vec<u8>, text in r"[\\x0-9a-f\n]{0,12}") {
            for key in [&bytes[..], text.as_bytes()] {
                prop_assert_eq!(unescaped_key(escaped(key).as_bytes()), key);
            }
        }
    }
}
