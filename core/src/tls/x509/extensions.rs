//! Parses the certificate extensions that take part in verification. They are the extensions that
//! Go's crypto/x509, and therefore etcd, handles.

use std::collections::HashSet;

use x509_parser::asn1_rs::{Any, Class, FromDer, Oid, Tag};
use x509_parser::oid_registry::OID_PKIX_AUTHORITY_INFO_ACCESS;
use x509_parser::prelude::{ParsedExtension, X509Extension};

use super::constraints::Constraints;
use super::names::{GeneralNames, address, is_uri};
use super::policies::Policies;
use super::syntax;

/// An OID with a longer encoding is not spelled out in messages.
const SHOWN_OID_BYTES_MAX: usize = 32;

/// The role of the side whose certificate is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Client,
    Server,
}

#[derive(Debug, Default)]
pub(super) struct Extensions {
    /// `None` without basicConstraints.
    pub is_ca: Option<bool>,
    /// How many CAs may stand between this one and a leaf.
    pub path_length: Option<u32>,
    /// The key usage lacks keyCertSign.
    pub forbids_issuing: bool,
    /// The roles that the extended key usage lacks.
    pub forbidden_roles: Vec<Role>,
    pub alternative_names: GeneralNames,
    pub constraints: Option<Constraints>,
    pub policies: Policies,
}

/// How much of an extension core enforces.
#[derive(PartialEq, Eq)]
enum Enforcement {
    Complete,
    /// Core ignores all or a part of the extension. If the extension is critical, the certificate
    /// is invalid.
    Incomplete,
}

impl Extensions {
    /// Parses the extensions of a certificate. An error is the end of a sentence that begins with
    /// "the certificate …".
    pub(super) fn read(all: &[X509Extension<'_>]) -> Result<Self, String> {
        let mut extensions = Self::default();
        let mut seen = HashSet::new();
        for extension in all {
            let name = || name_of(&extension.oid);
            if !seen.insert(extension.oid.as_bytes()) {
                return Err(format!("contains the extension {} twice", name()));
            }
            let enforcement = extensions
                .add(extension)
                .ok_or_else(|| format!("contains a malformed extension, {}", name()))?;
            if extension.critical && enforcement == Enforcement::Incomplete {
                return Err(format!(
                    "contains a critical extension that core cannot enforce, {}",
                    name()
                ));
            }
        }
        Ok(extensions)
    }

    /// Records one extension. Returns `None` if it is malformed.
    fn add(&mut self, extension: &X509Extension<'_>) -> Option<Enforcement> {
        let Some(name) = known_name(&extension.oid) else { return Some(Enforcement::Incomplete) };
        if !syntax::is_well_formed_extension(name, extension.value) {
            return None;
        }
        let is_enforced = match name {
            // These only help to find a certificate's issuer or status, and restrict nothing.
            "subjectKeyIdentifier" | "authorityKeyIdentifier" | "authorityInfoAccess" => false,
            // Core fetches no revocation lists, but like Go it accepts this extension even if it is
            // critical.
            "cRLDistributionPoints" => true,
            "subjectAltName" => {
                self.alternative_names = alternative_names(extension.value)?;
                // Only the names of the types that core can check are counted.
                self.alternative_names.count() > 0
            }
            "nameConstraints" => {
                let constraints = self.constraints.insert(constraints(extension.value)?);
                !has_unsupported_names(constraints)
            }
            _ => {
                self.add_from_parser(extension)?;
                true
            }
        };
        Some(if is_enforced { Enforcement::Complete } else { Enforcement::Incomplete })
    }

    /// Records a known extension that x509-parser decodes. Returns `None` if it is malformed.
    fn add_from_parser(&mut self, extension: &X509Extension<'_>) -> Option<()> {
        let bytes = |oid: &Oid<'_>| oid.as_bytes().to_vec();
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(basic) => {
                self.is_ca = Some(basic.ca);
                self.path_length = basic.path_len_constraint;
            }
            ParsedExtension::KeyUsage(usage) => {
                // A key usage without any bit restricts nothing, as in Go.
                self.forbids_issuing = usage.flags != 0 && !usage.key_cert_sign();
            }
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let allows_all = usage.any || sequence(extension.value)?.is_empty();
                let roles = [(Role::Client, usage.client_auth), (Role::Server, usage.server_auth)];
                let lacking = roles.into_iter().filter(|(_, is_listed)| !allows_all && !is_listed);
                self.forbidden_roles = lacking.map(|(role, _)| role).collect();
            }
            ParsedExtension::CertificatePolicies(all) => {
                self.policies.asserted = all.iter().map(|it| bytes(&it.policy_id)).collect();
                let distinct: HashSet<_> = self.policies.asserted.iter().collect();
                let repeats_policy = distinct.len() != all.len();
                if repeats_policy {
                    return None;
                }
            }
            ParsedExtension::PolicyMappings(all) => {
                for mapping in &all.mappings {
                    let pair = (
                        bytes(&mapping.issuer_domain_policy),
                        bytes(&mapping.subject_domain_policy),
                    );
                    self.policies.mappings.push(pair);
                }
            }
            ParsedExtension::PolicyConstraints(limits) => {
                self.policies.require_explicit = limits.require_explicit_policy;
                self.policies.inhibit_mapping = limits.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(limit) => {
                self.policies.inhibit_any = Some(limit.skip_certs);
            }
            // x509-parser has failed to decode the extension.
            _ => return None,
        }
        Some(())
    }
}

fn known_name(oid: &Oid<'_>) -> Option<&'static str> {
    if *oid == OID_PKIX_AUTHORITY_INFO_ACCESS {
        return Some("authorityInfoAccess");
    }
    // The other known extensions have the OID 2.5.29.x, whose encoding begins with these two bytes.
    let [0x55, 0x1d, number] = oid.as_bytes() else { return None };
    Some(match number {
        14 => "subjectKeyIdentifier",
        15 => "keyUsage",
        17 => "subjectAltName",
        19 => "basicConstraints",
        30 => "nameConstraints",
        31 => "cRLDistributionPoints",
        32 => "certificatePolicies",
        33 => "policyMappings",
        35 => "authorityKeyIdentifier",
        36 => "policyConstraints",
        37 => "extendedKeyUsage",
        54 => "inhibitAnyPolicy",
        _ => return None,
    })
}

/// The words that follow "the extension" in a message. An unknown extension is named by its OID, as
/// `openssl x509 -text` shows it.
fn name_of(oid: &Oid<'_>) -> String {
    match known_name(oid) {
        Some(name) => name.to_owned(),
        None if oid.as_bytes().len() > SHOWN_OID_BYTES_MAX => "with a very long number".to_owned(),
        None => oid.to_id_string(),
    }
}

fn alternative_names(der: &[u8]) -> Option<GeneralNames> {
    let mut names = GeneralNames::default();
    for name in sequence(der)? {
        names.add(&name)?;
    }
    let are_addresses_valid = names.addresses.iter().all(|bytes| address(bytes).is_some());
    (are_addresses_valid && names.uris.iter().all(|it| is_uri(it))).then_some(names)
}

/// Parses nameConstraints. The result of x509-parser is not used, because it drops a list of
/// subtrees that it cannot parse, which would lift the constraints.
fn constraints(der: &[u8]) -> Option<Constraints> {
    let mut parsed = Constraints::default();
    for list in sequence(der)? {
        let names = match (list.class(), list.tag().0) {
            (Class::ContextSpecific, 0) => &mut parsed.permitted,
            (Class::ContextSpecific, 1) => &mut parsed.excluded,
            _ => return None,
        };
        for subtree in elements(list.data)? {
            // The first field of a subtree is its name. The minimum and the maximum are ignored.
            let fields = elements(subtree.data)?;
            names.add(fields.first()?)?;
        }
    }
    let has_any = parsed.count() > 0 || has_unsupported_names(&parsed);
    (has_any && parsed.are_well_formed()).then_some(parsed)
}

/// Whether a constraint is on a type of name that core cannot check, such as a directory name.
fn has_unsupported_names(constraints: &Constraints) -> bool {
    constraints.permitted.has_others || constraints.excluded.has_others
}

/// Returns the elements of the SEQUENCE with which `der` begins.
fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    let outer = elements(der)?;
    let first = outer.first().filter(|it| it.tag() == Tag::Sequence)?;
    elements(first.data)
}

fn elements(mut der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut all = Vec::new();
    while !der.is_empty() {
        let (rest, element) = Any::from_der(der).ok()?;
        all.push(element);
        der = rest;
    }
    Some(all)
}
