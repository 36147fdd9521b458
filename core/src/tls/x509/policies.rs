//! Validates certificate policies (RFC 5280, section 6.1). Like etcd, core requires no particular
//! policy. Policies therefore matter only if a certificate's requireExplicitPolicy demands that
//! some policy is valid for the whole path.

use std::collections::{BTreeMap, BTreeSet};

/// The OID of anyPolicy, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// The policy extensions of one certificate. Each of the three limits is the number of further
/// certificates in the path after which its restriction takes effect.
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

/// Whether the policies of a path are valid. `intermediates` begins below the trusted CA, whose own
/// policy extensions are ignored.
pub(super) fn are_valid(intermediates: &[&Policies], leaf: &Policies) -> bool {
    let mut level = Level::from([(ANY, vec![ANY])]);
    // The RFC's counters explicit_policy, policy_mapping and inhibit_anyPolicy. Each is the number
    // of certificates until its restriction takes effect.
    let mut until_explicit = u32::MAX;
    let mut until_no_mapping = u32::MAX;
    let mut until_no_any = u32::MAX;
    // As in Go, mappings are no longer applied or checked once a certificate asserts no policy.
    let mut all_assert_policies = true;
    for ca in intermediates {
        all_assert_policies &= !ca.asserted.is_empty();
        let allows_any = until_no_any > 0 || ca.is_self_issued;
        level = next_level(&level, ca, allows_any);
        if until_no_mapping == 0 {
            for (from, _) in &ca.mappings {
                level.remove(from.as_slice());
            }
        } else if all_assert_policies {
            // RFC 5280, section 6.1.4 (a), forbids a mapping from or to anyPolicy.
            if ca.mappings.iter().any(|(from, to)| from == ANY || to == ANY) {
                return false;
            }
            apply_mappings(&mut level, ca);
        }
        let lowered = |left: u32, limit: Option<u32>| {
            let left = if ca.is_self_issued { left } else { left.saturating_sub(1) };
            left.min(limit.unwrap_or(u32::MAX))
        };
        until_explicit = lowered(until_explicit, ca.require_explicit);
        until_no_mapping = lowered(until_no_mapping, ca.inhibit_mapping);
        until_no_any = lowered(until_no_any, ca.inhibit_any);
    }
    // The leaf counts towards this limit too (RFC 5280, section 6.1.5 (a)).
    until_explicit = until_explicit.saturating_sub(1);
    let is_required = until_explicit == 0 || leaf.require_explicit == Some(0);
    if !is_required {
        return true;
    }
    let allows_any = until_no_any > 0;
    !next_level(&level, leaf, allows_any).is_empty()
}

/// Computes the level of the policy tree for `certificate` from the level above it. `allows_any`
/// says whether the certificate's anyPolicy is honoured.
fn next_level<'a>(above: &Level<'a>, certificate: &'a Policies, allows_any: bool) -> Level<'a> {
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

/// Applies the mappings of a CA: each mapped policy is continued by its equivalents.
fn apply_mappings<'a>(level: &mut Level<'a>, ca: &'a Policies) {
    let mut mapped = Level::new();
    for (from, to) in &ca.mappings {
        if level.contains_key(from.as_slice()) || level.contains_key(ANY) {
            mapped.entry(from.as_slice()).or_default().push(to.as_slice());
        }
    }
    level.extend(mapped);
}
