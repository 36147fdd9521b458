//! Finds a valid path from a trusted CA to a leaf.
//!
//! The search is breadth first, and goes down from the trusted CAs. Each signature is therefore
//! checked with a key that a trusted CA vouches for. A search up from the leaf would use keys that
//! a stranger has chosen, and that could be slow to verify with.

use std::collections::HashSet;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use super::certificate::Certificate;
use super::extensions::Role;
use super::policies;
use super::refusal::Refusal;

/// The most signatures that one search checks, as in Go. This also bounds the number of paths.
const SIGNATURES_MAX: usize = 100;
/// The most comparisons of a name with a name constraint in one search.
const COMPARISONS_MAX: usize = 1_000_000;

/// Returns the certificates in `others` that can be above `leaf` in a path, nearest first. Only
/// subject and issuer names are compared; no signature is checked.
pub(crate) fn ancestors<'c>(
    leaf: &Certificate,
    others: impl IntoIterator<Item = &'c Certificate>,
) -> Vec<&'c Certificate> {
    let mut rest: Vec<_> = others.into_iter().collect();
    let mut found: Vec<&Certificate> = Vec::new();
    // `found` is also the queue of the certificates whose issuers are still to be looked up.
    let mut wanted = Some(leaf.issuer.as_slice());
    let mut queue_position = 0;
    while let Some(name) = wanted {
        let issuers = rest.extract_if(.., |it| it.subject == name);
        found.extend(issuers);
        wanted = found.get(queue_position).copied().map(|it| it.issuer.as_slice());
        queue_position += 1;
    }
    found
}

/// Verifies that `leaf` is trusted itself, or has a valid path from a CA in `trusted`. `sent`
/// contains the other certificates that came with the leaf, in any order. Certificates that belong
/// to no path are ignored.
pub(super) fn verify(
    leaf: &Certificate,
    sent: &[Certificate],
    trusted: &[&Certificate],
    role: Role,
    at: UnixTime,
) -> Result<(), Refusal> {
    leaf.check(role, at)?;
    let is_trusted = |it: &Certificate| trusted.iter().any(|known| known.der == it.der);
    if is_trusted(leaf) {
        return Ok(());
    }

    let mut seen = HashSet::new();
    let mut intermediates = Vec::new();
    for ca in ancestors(leaf, sent) {
        if is_trusted(ca) {
            continue;
        }
        let is_new = seen.insert(&ca.der);
        if is_new {
            intermediates.push(ca);
        }
    }

    // Each path begins with an anchor: a trusted CA that the chain names as an issuer.
    let issuers: HashSet<_> = intermediates.iter().chain([&leaf]).map(|it| &it.issuer).collect();
    let mut search = Search { role, at, signature_checks: 0, name_comparisons: 0, obstacle: None };
    let mut paths: Vec<Vec<&Certificate>> = Vec::new();
    for &anchor in trusted.iter().filter(|it| issuers.contains(&it.subject)) {
        let is_trusted = true;
        match anchor.check_issuing(is_trusted) {
            Ok(()) => paths.push(vec![anchor]),
            Err(refusal) => search.record_obstacle(refusal),
        }
    }
    let has_anchor = !paths.is_empty();

    let mut first_refusal = None;
    while !paths.is_empty() {
        for path in &paths {
            if search.check_issued(path, leaf)? {
                match search.check_path(path, leaf) {
                    Ok(()) => return Ok(()),
                    Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
                }
            }
        }
        paths = search.extend_paths(&paths, &intermediates)?;
    }
    // Report the most specific reason: why a complete path was invalid, or else why a path could
    // not be extended, or else that no path exists.
    Err(first_refusal
        .or(search.obstacle)
        .unwrap_or_else(|| untrusted_refusal(leaf, &intermediates, has_anchor)))
}

/// Builds the refusal for a leaf without a path. `has_anchor` says whether a trusted CA has the
/// name of an issuer in the chain.
fn untrusted_refusal(
    leaf: &Certificate,
    intermediates: &[&Certificate],
    has_anchor: bool,
) -> Refusal {
    let detail = if has_anchor {
        "a trusted CA has the name of its issuer, but the signature does not match".to_owned()
    } else {
        let top = &intermediates.last().copied().unwrap_or(leaf).issuer_label;
        format!("its chain ends at the issuer {top}, which is not among the trusted CAs")
    };
    let sentence = format!("{leaf} is not signed by a trusted CA: {detail}");
    Refusal::new(CertificateError::UnknownIssuer, sentence)
}

struct Search {
    role: Role,
    at: UnixTime,
    signature_checks: usize,
    name_comparisons: usize,
    /// The first reason why a path could not be continued.
    obstacle: Option<Refusal>,
}

impl Search {
    /// Records why a path could not be continued, unless an earlier reason is recorded.
    fn record_obstacle(&mut self, refusal: Refusal) {
        self.obstacle.get_or_insert(refusal);
    }

    /// Checks whether the last CA of `path` has issued `child`. Returns an error, which ends the
    /// search, if the limit of signature checks is exceeded.
    fn check_issued(
        &mut self,
        path: &[&Certificate],
        child: &Certificate,
    ) -> Result<bool, Refusal> {
        let Some(issuer) = path.last().filter(|it| it.subject == child.issuer) else {
            return Ok(false);
        };
        self.signature_checks += 1;
        if self.signature_checks > SIGNATURES_MAX {
            return Err(Refusal::bad(format!(
                "no valid chain was found within {SIGNATURES_MAX} signature checks"
            )));
        }
        match child.is_signed_by(issuer) {
            Ok(is_signed) => Ok(is_signed),
            Err(refusal) => {
                self.record_obstacle(refusal);
                Ok(false)
            }
        }
    }

    /// Returns every path that extends one of `paths` by one CA from `intermediates`.
    fn extend_paths<'c>(
        &mut self,
        paths: &[Vec<&'c Certificate>],
        intermediates: &[&'c Certificate],
    ) -> Result<Vec<Vec<&'c Certificate>>, Refusal> {
        let mut longer = Vec::new();
        for path in paths {
            for &ca in intermediates {
                // Skip a CA whose name and key are already in the path, even in another
                // certificate, because it would form a loop.
                let is_same =
                    |it: &&Certificate| it.subject == ca.subject && it.key.der == ca.key.der;
                if path.iter().any(is_same) {
                    continue;
                }
                let is_issued = self.check_issued(path, ca)?;
                if !is_issued {
                    continue;
                }
                let is_trusted = false;
                match ca.check_issuing(is_trusted) {
                    Ok(()) => longer.push([path.as_slice(), &[ca]].concat()),
                    Err(refusal) => self.record_obstacle(refusal),
                }
            }
        }
        Ok(longer)
    }

    /// Checks a path whose signatures are valid. `cas` begins with the trusted CA.
    fn check_path(&mut self, cas: &[&Certificate], leaf: &Certificate) -> Result<(), Refusal> {
        let mut rest = cas;
        while let [ca, below @ ..] = rest {
            ca.check(self.role, self.at)?;
            if let Some(most) = ca.extensions.path_length.filter(|it| below.len() > *it as usize) {
                return Err(Refusal::bad(format!(
                    "{ca} limits the path length to {most}, and the chain has more CAs below it"
                )));
            }
            for certificate in below.iter().chain([&leaf]) {
                self.check_names(ca, certificate)?;
            }
            rest = below;
        }
        let intermediate_policies: Vec<_> =
            cas.iter().skip(1).map(|it| &it.extensions.policies).collect();
        if !policies::are_valid(&intermediate_policies, &leaf.extensions.policies) {
            return Err(Refusal::bad(format!(
                "{leaf} has no certificate policy that the policy constraints of its chain allow"
            )));
        }
        Ok(())
    }

    fn check_names(&mut self, ca: &Certificate, below: &Certificate) -> Result<(), Refusal> {
        let Some(constraints) = &ca.extensions.constraints else { return Ok(()) };
        let names = &below.extensions.alternative_names;
        self.name_comparisons += constraints.count() * names.count();
        if self.name_comparisons > COMPARISONS_MAX {
            return Err(Refusal::bad(format!(
                "{below} has too many names to compare with the name constraints of {ca}"
            )));
        }
        match constraints.violation(names) {
            Some(name) => Err(Refusal::bad(format!(
                "{below} contains {name}, which the name constraints of {ca} do not allow"
            ))),
            None => Ok(()),
        }
    }
}
