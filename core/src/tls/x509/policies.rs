//! Certificate policies (RFC 5280, section 6.1). Like etcd, core accepts any policy, so they matter
//! only if a CA requires that one policy is valid for the whole path.

use std::collections::{BTreeMap, BTreeSet};

/// 2.5.29.32.0
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy extensions of one certificate. Each limit is a number of further certificates.
#[derive(Debug, Default)]
pub(super) struct Policies {
    pub asserted: Vec<Vec<u8>>,
    /// A policy of the issuer, and its equivalent for the subject.
    pub mappings: Vec<(Vec<u8>, Vec<u8>)>,
    pub require_explicit: Option<u32>,
    pub inhibit_mapping: Option<u32>,
    pub inhibit_any: Option<u32>,
    /// Issuer and subject are equal. Such a CA does not count towards the limits.
    pub is_self_issued: bool,
}

/// The deepest level of the RFC's policy tree: each valid policy, with the policies that continue
/// it in the next certificate. The levels above cannot change whether the tree is empty.
type Level<'a> = BTreeMap<&'a [u8], Vec<&'a [u8]>>;

/// `intermediates` begins below the trusted CA, whose own policy extensions do not count.
pub(super) fn are_valid(intermediates: &[&Policies], leaf: &Policies) -> bool {
    let mut level = Level::from([(ANY, vec![ANY])]);
    // Each counts the further certificates until the limit of its name takes effect.
    let mut explicit = u32::MAX;
    let mut mapping = u32::MAX;
    let mut any = u32::MAX;
    // Go reads no mappings once a certificate has had no policies.
    let mut has_tree = true;
    for ca in intermediates {
        has_tree &= !ca.asserted.is_empty();
        level = next(&level, ca, any > 0 || ca.is_self_issued);
        if mapping == 0 {
            for (from, _) in &ca.mappings {
                level.remove(from.as_slice());
            }
        } else if has_tree && !map(&mut level, ca) {
            return false;
        }
        let lowered = |left: u32, limit: Option<u32>| {
            let left = if ca.is_self_issued { left } else { left.saturating_sub(1) };
            left.min(limit.unwrap_or(u32::MAX))
        };
        explicit = lowered(explicit, ca.require_explicit);
        mapping = lowered(mapping, ca.inhibit_mapping);
        any = lowered(any, ca.inhibit_any);
    }
    let is_required = explicit <= 1 || leaf.require_explicit == Some(0);
    !is_required || !next(&level, leaf, any > 0).is_empty()
}

fn next<'a>(above: &Level<'a>, certificate: &'a Policies, allows_any: bool) -> Level<'a> {
    let expected: BTreeSet<&[u8]> = above.values().flatten().copied().collect();
    let mut valid = BTreeSet::new();
    for policy in certificate.asserted.iter().map(Vec::as_slice) {
        if policy != ANY && (expected.contains(policy) || expected.contains(ANY)) {
            valid.insert(policy);
        }
    }
    if allows_any && certificate.asserted.iter().any(|it| it == ANY) {
        valid.extend(expected);
    }
    valid.into_iter().map(|policy| (policy, vec![policy])).collect()
}

/// Applies the mappings of a CA. Returns false if one of them names anyPolicy, which is forbidden.
fn map<'a>(level: &mut Level<'a>, ca: &'a Policies) -> bool {
    let mut mapped = Level::new();
    for (from, to) in &ca.mappings {
        if from == ANY || to == ANY {
            return false;
        }
        if level.contains_key(from.as_slice()) || level.contains_key(ANY) {
            mapped.entry(from.as_slice()).or_default().push(to.as_slice());
        }
    }
    level.extend(mapped);
    true
}
