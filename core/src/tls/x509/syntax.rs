//! Checks the DER syntax of a certificate (RFC 5280, appendix A) as strictly as Go, and therefore
//! etcd, does. The grammar is written as constants of the type [`Syntax`].
//!
//! x509-parser alone is too lenient: it ignores the class of most tags, does not validate object
//! identifiers, and skips what it cannot decode. A damaged constraint would be ignored, whereas Go
//! refuses the certificate.

use Syntax::{Any, Constructed, Many, OneOf, Optional, Primitive};

use super::der_elements::{
    is_bit_string, is_bmp_string, is_numeric_string, is_oid, is_printable_string, is_time,
    is_unsigned, split_element, tag,
};

/// A rule of the grammar.
enum Syntax {
    /// One element with any tag and content.
    Any,
    /// A tag, and the rule for the content.
    Primitive(u8, fn(&[u8]) -> bool),
    /// A tag, and the fields of which the content consists.
    Constructed(u8, &'static [Self]),
    Optional(&'static Self),
    /// Zero or more repetitions.
    Many(&'static Self),
    OneOf(&'static [Self]),
}

const fn sequence(fields: &'static [Syntax]) -> Syntax {
    Constructed(tag::SEQUENCE, fields)
}

/// The remaining elements, whose content is not checked.
const REST: Syntax = Many(&Any);
const BOOLEAN: Syntax = Primitive(tag::BOOLEAN, |it| matches!(it, [0 | 0xff]));
const UNSIGNED: Syntax = Primitive(tag::INTEGER, is_unsigned);
const BITS: Syntax = Primitive(tag::BIT_STRING, is_bit_string);
/// A BIT STRING without unused bits.
const WHOLE_BYTES: Syntax = Primitive(tag::BIT_STRING, |it| it.starts_with(&[0]));
const OCTETS: Syntax = Primitive(tag::OCTET_STRING, |_| true);
const OID: Syntax = Primitive(tag::OBJECT_IDENTIFIER, is_oid);
const TEXT: Syntax = OneOf(&[
    Primitive(tag::UTF8_STRING, |it| str::from_utf8(it).is_ok()),
    Primitive(tag::NUMERIC_STRING, is_numeric_string),
    Primitive(tag::PRINTABLE_STRING, is_printable_string),
    Primitive(tag::T61_STRING, |_| true),
    Primitive(tag::IA5_STRING, <[u8]>::is_ascii),
    Primitive(tag::BMP_STRING, is_bmp_string),
]);
const TIME: Syntax = OneOf(&[
    Primitive(tag::UTC_TIME, |it| is_time(it, "YYMMDDhhmmss") || is_time(it, "YYMMDDhhmm")),
    Primitive(tag::GENERALIZED_TIME, |it| is_time(it, "YYYYMMDDhhmmss")),
]);

// The parts of a certificate.

/// The versions 1 to 3 are encoded as 0 to 2.
const VERSION_NUMBER: Syntax = Primitive(tag::INTEGER, |it| matches!(it, [0..=2]));
const VERSION: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED, &[VERSION_NUMBER]);
const ALGORITHM: Syntax = sequence(&[OID, Optional(&Any)]);
const ATTRIBUTE: Syntax = sequence(&[OID, TEXT]);
const RELATIVE_NAME: Syntax = Constructed(tag::SET, &[Many(&ATTRIBUTE)]);
const NAME: Syntax = sequence(&[Many(&RELATIVE_NAME)]);
const VALIDITY: Syntax = sequence(&[TIME, TIME]);
const PUBLIC_KEY: Syntax = sequence(&[ALGORITHM, WHOLE_BYTES]);
const ISSUER_UNIQUE_ID: Syntax = Primitive(tag::CONTEXT_PRIMITIVE + 1, |_| true);
const SUBJECT_UNIQUE_ID: Syntax = Primitive(tag::CONTEXT_PRIMITIVE + 2, |_| true);
/// The type of an extension, whether it is critical, and its value.
const EXTENSION: Syntax = sequence(&[OID, Optional(&BOOLEAN), OCTETS]);
const EXTENSION_LIST: Syntax = sequence(&[Many(&EXTENSION)]);
const EXTENSIONS: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED + 3, &[EXTENSION_LIST]);

/// The fields that the signature covers (TBSCertificate in the RFC), with their names for messages.
const FIELDS_TO_BE_SIGNED: [(&str, Syntax); 9] = [
    ("version", Optional(&VERSION)),
    ("serial number", UNSIGNED),
    ("signature algorithm", ALGORITHM),
    ("issuer", NAME),
    ("validity", VALIDITY),
    ("subject", NAME),
    ("public key", PUBLIC_KEY),
    ("unique identifier", Many(&OneOf(&[ISSUER_UNIQUE_ID, SUBJECT_UNIQUE_ID]))),
    ("list of extensions", Optional(&EXTENSIONS)),
];

// The parts of the values of extensions.

/// A name that stands for all names below it.
const SUBTREE: Syntax = sequence(&[Any, REST]);
const PERMITTED_SUBTREES: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED, &[Many(&SUBTREE)]);
const EXCLUDED_SUBTREES: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED + 1, &[Many(&SUBTREE)]);
const FULL_NAME: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED, &[REST]);
const DISTRIBUTION_POINT_NAME: Syntax = Constructed(tag::CONTEXT_CONSTRUCTED, &[FULL_NAME]);
/// A place where a revocation list is published.
const DISTRIBUTION_POINT: Syntax = sequence(&[Optional(&DISTRIBUTION_POINT_NAME), REST]);
const OID_WITH_DETAILS: Syntax = sequence(&[OID, REST]);
const POLICY_MAPPING: Syntax = sequence(&[OID, OID]);
const REQUIRE_EXPLICIT_POLICY: Syntax = Primitive(tag::CONTEXT_PRIMITIVE, is_unsigned);
const INHIBIT_POLICY_MAPPING: Syntax = Primitive(tag::CONTEXT_PRIMITIVE + 1, is_unsigned);

/// Checks the syntax of a certificate. The error is the name of the first malformed part.
pub(super) fn check_certificate(der: &[u8]) -> Result<(), &'static str> {
    let Some((tag::SEQUENCE, content, [])) = split_element(der) else { return Err("header") };
    let Some((tag::SEQUENCE, mut unchecked_fields, algorithm_and_signature)) =
        split_element(content)
    else {
        return Err("header");
    };
    for (name, field) in &FIELDS_TO_BE_SIGNED {
        unchecked_fields = field.skip(unchecked_fields).ok_or(*name)?;
    }
    if !unchecked_fields.is_empty() {
        return Err("list of extensions");
    }
    if !consists_of(&[ALGORITHM, WHOLE_BYTES], algorithm_and_signature) {
        return Err("signature");
    }
    Ok(())
}

/// Whether `value` has the syntax of the extension with this name.
pub(super) fn is_well_formed_extension(name: &str, value: &[u8]) -> bool {
    let syntax = match name {
        "subjectKeyIdentifier" => OCTETS,
        "keyUsage" => BITS,
        "inhibitAnyPolicy" => UNSIGNED,
        "basicConstraints" => sequence(&[Optional(&BOOLEAN), Optional(&UNSIGNED)]),
        "extendedKeyUsage" => sequence(&[Many(&OID)]),
        "nameConstraints" => {
            sequence(&[Optional(&PERMITTED_SUBTREES), Optional(&EXCLUDED_SUBTREES)])
        }
        "cRLDistributionPoints" => sequence(&[Many(&DISTRIBUTION_POINT)]),
        "certificatePolicies" | "authorityInfoAccess" => sequence(&[Many(&OID_WITH_DETAILS)]),
        "policyMappings" => sequence(&[Many(&POLICY_MAPPING)]),
        "policyConstraints" => {
            sequence(&[Optional(&REQUIRE_EXPLICIT_POLICY), Optional(&INHIBIT_POLICY_MAPPING)])
        }
        _ => sequence(&[REST]),
    };
    consists_of(&[syntax], value)
}

impl Syntax {
    /// Matches this rule at the start of `der`, and returns the remaining bytes, or `None` if it
    /// does not match. The depth of the recursion depends on the grammar, and not on the input.
    fn skip<'a>(&self, der: &'a [u8]) -> Option<&'a [u8]> {
        match self {
            Any => split_element(der).map(|(_found, _content, rest)| rest),
            Primitive(expected, is_valid) => {
                let (found, content, rest) = split_element(der)?;
                (found == *expected && is_valid(content)).then_some(rest)
            }
            Constructed(expected, fields) => {
                let (found, content, rest) = split_element(der)?;
                (found == *expected && consists_of(fields, content)).then_some(rest)
            }
            Optional(inner) if inner.is_absent(der) => Some(der),
            Optional(inner) => inner.skip(der),
            Many(inner) => {
                let mut rest = der;
                while let Some(after) = inner.skip(rest) {
                    rest = after;
                }
                Some(rest)
            }
            OneOf(choices) => choices.iter().find_map(|it| it.skip(der)),
        }
    }

    /// Whether an optional element with this rule is left out at the start of `der`. An element
    /// that has the expected tag is present, and must then match the rule.
    fn is_absent(&self, der: &[u8]) -> bool {
        match self {
            Primitive(expected, _) | Constructed(expected, _) => der.first() != Some(expected),
            _ => der.is_empty(),
        }
    }
}

/// Whether `der` consists of exactly these fields.
fn consists_of(fields: &[Syntax], der: &[u8]) -> bool {
    matches!(fields.iter().try_fold(der, |rest, field| field.skip(rest)), Some([]))
}
