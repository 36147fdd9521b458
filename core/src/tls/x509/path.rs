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
    let mut wanted = Some(leaf.issuer.as_slice());
    let mut next = 0;
    while let Some(name) = wanted {
        found.extend(rest.extract_if(.., |it| it.subject == name));
        wanted = found.get(next).copied().map(|it| it.issuer.as_slice());
        next += 1;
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
    let mut sent = ancestors(leaf, sent);
    sent.retain(|&it| !is_trusted(it) && seen.insert(&it.der));
    let issuers: HashSet<_> = sent.iter().chain([&leaf]).map(|it| &it.issuer).collect();
    let mut search = Search { role, at, signatures: 0, comparisons: 0, obstacle: None };
    let anchors = trusted.iter().filter(|it| issuers.contains(&it.subject));
    let mut paths: Vec<Vec<&Certificate>> =
        anchors.filter(|it| search.check_may_issue(it, true)).map(|it| vec![*it]).collect();
    let has_anchor = !paths.is_empty();

    let mut first_refusal = None;
    while !paths.is_empty() {
        for path in &paths {
            if search.check_issued(path, leaf)? {
                match search.check(path, leaf) {
                    Ok(()) => return Ok(()),
                    Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
                }
            }
        }
        paths = search.extend_paths(&paths, &sent)?;
    }
    // Report the most specific reason: why a complete path was invalid, or else why a path could
    // not be extended, or else that no path exists.
    Err(first_refusal
        .or(search.obstacle)
        .unwrap_or_else(|| untrusted_refusal(leaf, &sent, has_anchor)))
}

/// Builds the refusal for a leaf without a path. `has_anchor` says whether a trusted CA has the
/// name of an issuer in the chain.
fn untrusted_refusal(leaf: &Certificate, sent: &[&Certificate], has_anchor: bool) -> Refusal {
    let detail = if has_anchor {
        "a trusted CA has the name of its issuer, but the signature does not match".to_owned()
    } else {
        let top = &sent.last().copied().unwrap_or(leaf).issuer_label;
        format!("its chain ends at the issuer {top}, which is not among the trusted CAs")
    };
    let sentence = format!("{leaf} is not signed by a trusted CA: {detail}");
    Refusal::new(CertificateError::UnknownIssuer, sentence)
}

struct Search {
    role: Role,
    at: UnixTime,
    signatures: usize,
    comparisons: usize,
    /// The first reason why a path could not be continued.
    obstacle: Option<Refusal>,
}

impl Search {
    /// Converts `result` to an option, and records the first refusal in `obstacle`.
    fn record_obstacle<T>(&mut self, result: Result<T, Refusal>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(refusal) => {
                self.obstacle.get_or_insert(refusal);
                None
            }
        }
    }

    fn check_may_issue(&mut self, ca: &Certificate, is_trusted: bool) -> bool {
        self.record_obstacle(ca.check_issuing(is_trusted)).is_some()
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
        self.signatures += 1;
        if self.signatures > SIGNATURES_MAX {
            return Err(Refusal::bad(format!(
                "no valid chain was found within {SIGNATURES_MAX} signature checks"
            )));
        }
        Ok(self.record_obstacle(child.is_signed_by(issuer)) == Some(true))
    }

    /// Returns every path that extends one of `paths` by one CA from `sent`.
    fn extend_paths<'c>(
        &mut self,
        paths: &[Vec<&'c Certificate>],
        sent: &[&'c Certificate],
    ) -> Result<Vec<Vec<&'c Certificate>>, Refusal> {
        let mut longer = Vec::new();
        for path in paths {
            for &ca in sent {
                // Skip a CA whose name and key are already in the path, even in another
                // certificate, because it would form a loop.
                let is_same =
                    |it: &&Certificate| it.subject == ca.subject && it.key.der == ca.key.der;
                if !path.iter().any(is_same)
                    && self.check_issued(path, ca)?
                    && self.check_may_issue(ca, false)
                {
                    longer.push([path.as_slice(), &[ca]].concat());
                }
            }
        }
        Ok(longer)
    }

    /// Checks a path whose signatures are valid. `cas` begins with the trusted CA.
    fn check(&mut self, cas: &[&Certificate], leaf: &Certificate) -> Result<(), Refusal> {
        let mut rest = cas;
        while let [ca, below @ ..] = rest {
            ca.check(self.role, self.at)?;
            if let Some(most) = ca.extensions.path_length.filter(|it| below.len() > *it as usize) {
                return Err(Refusal::bad(format!(
                    "{ca} limits the path length to {most}, and the chain has more CAs below it"
                )));
            }
            below.iter().chain([&leaf]).try_for_each(|it| self.check_names(ca, it))?;
            rest = below;
        }
        let between: Vec<_> = cas.iter().skip(1).map(|it| &it.extensions.policies).collect();
        if !policies::are_valid(&between, &leaf.extensions.policies) {
            return Err(Refusal::bad(format!(
                "{leaf} has no certificate policy that the policy constraints of its chain allow"
            )));
        }
        Ok(())
    }

    fn check_names(&mut self, ca: &Certificate, below: &Certificate) -> Result<(), Refusal> {
        let Some(constraints) = &ca.extensions.constraints else { return Ok(()) };
        let names = &below.extensions.alternative_names;
        self.comparisons += constraints.count() * names.count();
        if self.comparisons > COMPARISONS_MAX {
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
