//! Finds a valid path from a trusted CA to a leaf.
//!
//! The search goes from the trusted CAs down, shortest paths first. A signature is therefore never
//! checked with a key that only the caller vouches for: a stranger could choose slow keys.

use std::collections::HashSet;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use super::certificate::Certificate;
use super::extensions::Role;
use super::policies;
use super::refusal::Refusal;

/// Signatures that one search checks, as in Go. It bounds the number of paths, too.
const SIGNATURES_MAX: usize = 100;
/// Comparisons of a name with a name constraint in one search.
const COMPARISONS_MAX: usize = 1_000_000;

/// Those of `others` that can be above `leaf` in a path, judged by their names alone.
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

/// `sent` has the other certificates of the caller, in any order. Those in no path are ignored.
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
        anchors.filter(|it| search.may_issue(it, true)).map(|it| vec![*it]).collect();
    let has_anchor = !paths.is_empty();

    let mut first_refusal = None;
    while !paths.is_empty() {
        for path in &paths {
            if search.continues(path, leaf)? {
                match search.check(path, leaf) {
                    Ok(()) => return Ok(()),
                    Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
                }
            }
        }
        paths = search.lengthened(&paths, &sent)?;
    }
    Err(first_refusal.or(search.obstacle).unwrap_or_else(|| untrusted(leaf, &sent, has_anchor)))
}

fn untrusted(leaf: &Certificate, sent: &[&Certificate], has_anchor: bool) -> Refusal {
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
    /// Keeps the first refusal as the obstacle.
    fn note<T>(&mut self, result: Result<T, Refusal>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(refusal) => {
                self.obstacle.get_or_insert(refusal);
                None
            }
        }
    }

    fn may_issue(&mut self, ca: &Certificate, is_trusted: bool) -> bool {
        self.note(ca.check_issuing(is_trusted)).is_some()
    }

    /// Whether the last CA of the path has issued `child`. An error ends the search.
    fn continues(&mut self, path: &[&Certificate], child: &Certificate) -> Result<bool, Refusal> {
        let Some(issuer) = path.last().filter(|it| it.subject == child.issuer) else {
            return Ok(false);
        };
        self.signatures += 1;
        if self.signatures > SIGNATURES_MAX {
            return Err(Refusal::bad(format!(
                "no valid chain was found within {SIGNATURES_MAX} signature checks"
            )));
        }
        Ok(self.note(child.is_signed_by(issuer)) == Some(true))
    }

    /// Each path, continued by each CA that its last one has issued.
    fn lengthened<'c>(
        &mut self,
        paths: &[Vec<&'c Certificate>],
        sent: &[&'c Certificate],
    ) -> Result<Vec<Vec<&'c Certificate>>, Refusal> {
        let mut longer = Vec::new();
        for path in paths {
            for &ca in sent {
                // A CA that is in the path under another certificate would make a loop.
                let is_same =
                    |it: &&Certificate| it.subject == ca.subject && it.key.der == ca.key.der;
                if !path.iter().any(is_same)
                    && self.continues(path, ca)?
                    && self.may_issue(ca, false)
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
