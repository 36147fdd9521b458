//! Checks the DER syntax of a certificate (RFC 5280, appendix A) as strictly as Go, and therefore
//! etcd, does. The grammar is written as constants of the type [`Syntax`].
//!
//! x509-parser alone is too lenient: it ignores the class of most tags, does not validate object
//! identifiers, and skips what it cannot decode. A damaged constraint would be ignored, whereas Go
//! refuses the certificate.

use Syntax::{Any, Constructed, Many, OneOf, Optional, Primitive};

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

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The context-specific tag `[0]` of a primitive element. `FIELD + n` is the tag `[n]`.
const FIELD: u8 = 0x80;
/// Like [`FIELD`], for a constructed element.
const NESTED: u8 = 0xa0;

const REST: Syntax = Many(&Any);
const BOOLEAN: Syntax = Primitive(1, |it| matches!(it, [0 | 0xff]));
const UNSIGNED: Syntax = Primitive(2, is_unsigned);
const BITS: Syntax = Primitive(3, is_bit_string);
/// A BIT STRING without unused bits.
const WHOLE_BYTES: Syntax = Primitive(3, |it| it.starts_with(&[0]));
const OCTETS: Syntax = Primitive(4, |_| true);
const OID: Syntax = Primitive(6, is_oid);
/// UTF8String, NumericString, PrintableString, T61String, IA5String or BMPString.
const TEXT: Syntax = OneOf(&[
    Primitive(12, |it| str::from_utf8(it).is_ok()),
    Primitive(18, |it| it.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' '))),
    Primitive(19, |it| it.iter().all(|b| b.is_ascii_alphanumeric() || PRINTABLE.contains(b))),
    Primitive(20, |_| true),
    Primitive(22, <[u8]>::is_ascii),
    Primitive(30, is_bmp_string),
]);
/// The punctuation in a PrintableString. The standard does not allow `*` and `&`, but CAs have
/// issued certificates with both.
const PRINTABLE: &[u8] = b" '()+,-./:=?*&";
/// UTCTime or GeneralizedTime.
const TIME: Syntax = OneOf(&[
    Primitive(23, |it| is_time(it, 12) || is_time(it, 10)),
    Primitive(24, |it| is_time(it, 14)),
]);

const ALGORITHM: Syntax = Constructed(SEQUENCE, &[OID, Optional(&Any)]);
const ATTRIBUTE: Syntax = Constructed(SEQUENCE, &[OID, TEXT]);
const NAME: Syntax = Constructed(SEQUENCE, &[Many(&Constructed(SET, &[Many(&ATTRIBUTE)]))]);
const EXTENSION: Syntax = Constructed(SEQUENCE, &[OID, Optional(&BOOLEAN), OCTETS]);

/// The fields of TBSCertificate, with their names for messages.
const SIGNED: [(&str, Syntax); 9] = [
    ("version", Optional(&Constructed(NESTED, &[Primitive(2, |it| matches!(it, [0..=2]))]))),
    ("serial number", UNSIGNED),
    ("signature algorithm", ALGORITHM),
    ("issuer", NAME),
    ("validity", Constructed(SEQUENCE, &[TIME, TIME])),
    ("subject", NAME),
    ("public key", Constructed(SEQUENCE, &[ALGORITHM, WHOLE_BYTES])),
    (
        "unique identifier",
        Many(&OneOf(&[Primitive(FIELD + 1, |_| true), Primitive(FIELD + 2, |_| true)])),
    ),
    (
        "list of extensions",
        Optional(&Constructed(NESTED + 3, &[Constructed(SEQUENCE, &[Many(&EXTENSION)])])),
    ),
];

/// Checks the syntax of a certificate. The error is the name of the first malformed part.
pub(super) fn check_certificate(der: &[u8]) -> Result<(), &'static str> {
    let Some((SEQUENCE, content, [])) = element(der) else { return Err("header") };
    let Some((SEQUENCE, mut rest, signature)) = element(content) else { return Err("header") };
    for (name, field) in &SIGNED {
        rest = field.skip(rest).ok_or(*name)?;
    }
    if !rest.is_empty() {
        return Err("list of extensions");
    }
    if !consists_of(&[ALGORITHM, WHOLE_BYTES], signature) {
        return Err("signature");
    }
    Ok(())
}

/// Whether `value` has the syntax of the extension with this name.
pub(super) fn is_extension(name: &str, value: &[u8]) -> bool {
    const SUBTREES: &[Syntax] = &[Many(&Constructed(SEQUENCE, &[Any, REST]))];
    const POINT_NAME: Syntax = Constructed(NESTED, &[Constructed(NESTED, &[REST])]);
    const POINT: Syntax = Constructed(SEQUENCE, &[Optional(&POINT_NAME), REST]);
    const SKIPS: &[Syntax] =
        &[Optional(&Primitive(FIELD, is_unsigned)), Optional(&Primitive(FIELD + 1, is_unsigned))];
    let fields: &[Syntax] = match name {
        "subjectKeyIdentifier" => return consists_of(&[OCTETS], value),
        "keyUsage" => return consists_of(&[BITS], value),
        "inhibitAnyPolicy" => return consists_of(&[UNSIGNED], value),
        "basicConstraints" => &[Optional(&BOOLEAN), Optional(&UNSIGNED)],
        "extendedKeyUsage" => &[Many(&OID)],
        "nameConstraints" => &[
            Optional(&Constructed(NESTED, SUBTREES)),
            Optional(&Constructed(NESTED + 1, SUBTREES)),
        ],
        "cRLDistributionPoints" => &[Many(&POINT)],
        "certificatePolicies" | "authorityInfoAccess" => {
            &[Many(&Constructed(SEQUENCE, &[OID, REST]))]
        }
        "policyMappings" => &[Many(&Constructed(SEQUENCE, &[OID, OID]))],
        "policyConstraints" => SKIPS,
        _ => &[REST],
    };
    consists_of(&[Constructed(SEQUENCE, fields)], value)
}

impl Syntax {
    /// Matches this rule at the start of `der`, and returns the remaining bytes, or `None` if it
    /// does not match. The depth of the recursion depends on the grammar, and not on the input.
    fn skip<'a>(&self, der: &'a [u8]) -> Option<&'a [u8]> {
        match self {
            Any => element(der).map(|(_tag, _content, rest)| rest),
            Primitive(tag, is_valid) => {
                let (found, content, rest) = element(der)?;
                (found == *tag && is_valid(content)).then_some(rest)
            }
            Constructed(tag, fields) => {
                let (found, content, rest) = element(der)?;
                (found == *tag && consists_of(fields, content)).then_some(rest)
            }
            Optional(Primitive(tag, _) | Constructed(tag, _)) if der.first() != Some(tag) => {
                Some(der)
            }
            Optional(_) if der.is_empty() => Some(der),
            Optional(inner) => inner.skip(der),
            Many(inner) => std::iter::successors(Some(der), |rest| inner.skip(rest)).last(),
            OneOf(choices) => choices.iter().find_map(|it| it.skip(der)),
        }
    }
}

/// Whether `der` consists of exactly these fields.
fn consists_of(fields: &[Syntax], der: &[u8]) -> bool {
    matches!(fields.iter().try_fold(der, |rest, field| field.skip(rest)), Some([]))
}

/// Splits off the first element, and returns its tag, its content and the remaining bytes. The tag
/// must be a single byte, and the length must be in its shortest form.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, rest) = der.split_first().filter(|(tag, _)| *tag & 0x1f != 0x1f)?;
    let (length, rest) = match rest {
        [low @ ..=0x7f, rest @ ..] | [0x81, low @ 0x80..=0xff, rest @ ..] => {
            ([0, 0, 0, *low], rest)
        }
        [0x82, high @ 1..=0xff, low, rest @ ..] => ([0, 0, *high, *low], rest),
        [0x83, top @ 1..=0xff, high, low, rest @ ..] => ([0, *top, *high, *low], rest),
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(u32::from_be_bytes(length) as usize)?;
    Some((*tag, content, rest))
}

/// Whether `bytes` is a non-negative INTEGER in its shortest form.
fn is_unsigned(bytes: &[u8]) -> bool {
    matches!(bytes, [0] | [0, 0x80..=0xff, ..] | [1..0x80, ..])
}

/// Whether `bytes` is a valid BIT STRING. The first byte is the number of unused bits in the last
/// byte, and these bits must be zero.
fn is_bit_string(bytes: &[u8]) -> bool {
    match bytes {
        [unused @ ..8, .., last] => last.trailing_zeros() >= u32::from(*unused),
        _ => bytes == [0],
    }
}

/// Whether `bytes` is a valid OID: numbers in base 128 without leading zeros. The high bit is set
/// in every digit but the last of each number.
fn is_oid(bytes: &[u8]) -> bool {
    let mut numbers = bytes.split_inclusive(|digit| *digit < 0x80);
    matches!(bytes.last(), Some(..0x80)) && numbers.all(|it| !it.starts_with(&[0x80]))
}

/// UCS-2, which has neither surrogates nor noncharacters.
fn is_bmp_string(bytes: &[u8]) -> bool {
    let (pairs, odd) = bytes.as_chunks();
    let mut points = pairs.iter().copied().map(u16::from_be_bytes);
    odd.is_empty() && !points.any(|it| matches!(it, 0xd800..=0xdfff | 0xfdd0..=0xfdef | 0xfffe..))
}

/// Whether `bytes` consists of `digits` digits and a time zone. x509-parser checks that the date
/// exists.
fn is_time(bytes: &[u8], digits: usize) -> bool {
    let are_digits = |it: &[u8]| it.iter().all(u8::is_ascii_digit);
    match bytes.split_at_checked(digits) {
        Some((time, b"Z")) => are_digits(time),
        Some((time, [b'+' | b'-', zone @ ..])) => {
            are_digits(time) && zone.len() == 4 && are_digits(zone)
        }
        _ => false,
    }
}
