//! Which quotas by prefix are full or almost full. Pure.

use metastore_messages::admin::PrefixQuota;

/// As the alert `MetastorePrefixQuotaAlmostFull`.
const WARN_PERMILLE: u64 = 800;
/// A quota counts as full for a minute after a refusal.
const REFUSAL_RECENT_MS: u64 = 60_000;
const NAMES_MAX: usize = 5;

/// The larger share of the two limits; `None` until the prefix is measured.
pub fn used_permille(quota: &PrefixQuota) -> Option<u64> {
    let share = |used: i64, limit: Option<i64>| match limit {
        None => 0,
        Some(0) => u64::from(used > 0) * 1000,
        Some(limit) => used.unsigned_abs().saturating_mul(1000) / limit.unsigned_abs(),
    };
    let of_bytes = share(quota.used_bytes?, quota.limit_bytes);
    Some(of_bytes.max(share(quota.used_keys?, quota.limit_keys)))
}

/// Whether it refuses writes. A large write is refused below the limit, too. A trial is never full.
pub fn is_full(quota: &PrefixQuota) -> bool {
    let has_refused = quota.refused_age_ms.is_some_and(|age_ms| age_ms < REFUSAL_RECENT_MS);
    !quota.is_trial && (has_refused || used_permille(quota) >= Some(1000))
}

pub fn is_almost_full(quota: &PrefixQuota) -> bool {
    !quota.is_trial && !is_full(quota) && used_permille(quota) >= Some(WARN_PERMILLE)
}

/// The first prefixes of the quotas that pass `test`, for a sentence. `None` if there are none.
pub fn prefix_names(quotas: &[PrefixQuota], test: fn(&PrefixQuota) -> bool) -> Option<String> {
    let mut names: Vec<_> =
        quotas.iter().filter(|quota| test(quota)).map(|quota| quota.prefix.clone()).collect();
    if names.len() > NAMES_MAX {
        let more = names.drain(NAMES_MAX..).count();
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// The sentences are also logged, so they contain no number that changes with each write.
pub fn warnings(quotas: &[PrefixQuota]) -> impl Iterator<Item = String> {
    let remedy = "delete keys, or raise the limit in METASTORE_PREFIX_QUOTAS";
    let full = prefix_names(quotas, is_full)
        .map(|names| format!("quotas refuse writes to these prefixes: {names}; {remedy}"));
    let almost = prefix_names(quotas, is_almost_full).map(|names| {
        format!("prefixes use {} % of their quota or more: {names}; {remedy}", WARN_PERMILLE / 10)
    });
    full.into_iter().chain(almost)
}
