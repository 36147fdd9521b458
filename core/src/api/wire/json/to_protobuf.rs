//! Encodes one JSON object as a protobuf message, by protobuf's JSON mapping.
//!
//! Unknown fields are ignored, as in etcd. An unknown name in an enum is refused unless it can only
//! mean 0: etcd takes each for 0, so a misspelled compare succeeds. No error has a value of the
//! request, which may be a password. serde_json limits the nesting to 128 levels.

use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::schema::{Field, Kind, Schema};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
static ALPHABETS: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&STANDARD, LENIENT), GeneralPurpose::new(&URL_SAFE, LENIENT)];
/// From here on, a number with a fraction or an exponent may have been rounded by the parser.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

pub(super) fn encode(schema: &'static Schema, json: &[u8]) -> serde_json::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(json.len());
    let mut parser = serde_json::Deserializer::from_slice(json);
    parser.deserialize_map(Object { schema, out: &mut out })?;
    parser.end().map(|()| out)
}

/// Appends the fields of a message.
struct Object<'o> {
    schema: &'static Schema,
    out: &'o mut Vec<u8>,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut seen = FieldSet::default();
        let mut chosen_oneofs = FieldSet::default();
        while let Some(known) = map.next_key_seed(Name(self.schema))? {
            let Some(field) = known else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let name = &field.name;
            if !seen.insert(field.index) {
                return Err(Error::custom(format_args!("the field {name} is given twice")));
            }
            let before = self.out.len();
            map.next_value_seed(Value { field, is_element: false, out: self.out })?;
            let is_set = self.out.len() > before;
            if is_set && field.oneof.is_some_and(|oneof| !chosen_oneofs.insert(oneof)) {
                return Err(Error::custom(format_args!("{name} is the second field of a oneof")));
            }
        }
        Ok(())
    }
}

/// One bit for each field, by its index. No message has more than 64 (tested).
#[derive(Default)]
struct FieldSet(u64);

impl FieldSet {
    /// Returns whether the index is new.
    fn insert(&mut self, index: usize) -> bool {
        let bit = 1 << index;
        let is_new = self.0 & bit == 0;
        self.0 |= bit;
        is_new
    }
}

/// Finds the field of a key.
struct Name(&'static Schema);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for Name {
    type Value = Option<&'static Field>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.by_name(name))
    }
}

/// Appends the value of a field, or one element of its list.
struct Value<'o> {
    field: &'static Field,
    is_element: bool,
    out: &'o mut Vec<u8>,
}

impl Value<'_> {
    /// `None`: a list is expected.
    fn kind(&self) -> Option<&'static Kind> {
        (self.is_element || !self.field.is_list).then_some(&self.field.kind)
    }

    fn refusal<E: Error>(&self) -> E {
        let expected: &dyn serde::de::Expected = self;
        E::custom(format_args!("the field {} takes {expected}", self.field.name))
    }

    fn varint(self, value: u64) {
        encode_key(self.field.number, WireType::Varint, self.out);
        encode_varint(value, self.out);
    }

    fn integer<E: Error>(self, value: Option<i128>) -> Result<(), E> {
        let encoded = value.and_then(|value| match self.kind()? {
            Kind::Int64 => i64::try_from(value).ok().map(i64::cast_unsigned),
            Kind::Uint64 => u64::try_from(value).ok(),
            Kind::Uint32 => u32::try_from(value).ok().map(u64::from),
            Kind::Enum(_) => i32::try_from(value).ok().map(|it| i64::from(it).cast_unsigned()),
            _ => None,
        });
        let encoded = encoded.ok_or_else(|| self.refusal())?;
        self.varint(encoded);
        Ok(())
    }

    fn begin_bytes(&mut self, len: usize) {
        encode_key(self.field.number, WireType::LengthDelimited, self.out);
        encode_varint(len as u64, self.out);
    }

    fn base64<E: Error>(mut self, text: &str) -> Result<(), E> {
        // The tool `base64` breaks lines, and Go skips the breaks.
        // Two searches for one character are much faster than one for either.
        let has_breaks = text.contains('\r') || text.contains('\n');
        let joined = has_breaks.then(|| text.replace(['\r', '\n'], ""));
        let text = joined.as_deref().unwrap_or(text);
        let digits = text.trim_end_matches('=').len();
        self.begin_bytes(digits * 3 / 4);
        let start = self.out.len();
        let out = &mut *self.out;
        let decodes = |alphabet: &GeneralPurpose| {
            out.truncate(start);
            alphabet.decode_vec(text, out).is_ok()
        };
        let is_padded_well = digits == text.len() || text.len().is_multiple_of(4);
        if is_padded_well && ALPHABETS.iter().any(decodes) { Ok(()) } else { Err(self.refusal()) }
    }
}

/// The value of a number with a fraction or an exponent, if it is exactly an integer.
fn whole(number: f64) -> Option<i128> {
    (number.fract() == 0.0 && number.abs() < EXACT_MAX).then_some(number as i128)
}

/// The value of a JSON number in quotes.
fn quoted(text: &str) -> Option<i128> {
    let number: serde_json::Number = text.parse().ok()?;
    number.as_i128().or_else(|| whole(number.as_f64()?))
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let expected = match self.kind() {
            None => "a list",
            Some(Kind::Int64) => "a signed integer of 64 bits",
            Some(Kind::Uint64) => "an unsigned integer of 64 bits",
            Some(Kind::Uint32) => "an unsigned integer of 32 bits",
            Some(Kind::Bool) => "true or false",
            Some(Kind::String) => "a string",
            Some(Kind::Bytes) => "a string in base64",
            Some(Kind::Message(_)) => "an object",
            Some(Kind::Enum(names)) => {
                names.iter().try_for_each(|(name, _)| write!(f, "{name}, "))?;
                "or a number"
            }
        };
        f.write_str(expected)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.is_element { Err(self.refusal()) } else { Ok(()) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        let Some(Kind::Bool) = self.kind() else { return Err(self.refusal()) };
        self.varint(value.into());
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(Some(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(Some(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.integer(whole(value))
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<(), E> {
        match self.kind() {
            Some(Kind::Bytes) => self.base64(text),
            Some(Kind::String) => {
                self.begin_bytes(text.len());
                self.out.extend_from_slice(text.as_bytes());
                Ok(())
            }
            Some(Kind::Enum(names)) => {
                // etcd drops an unknown name from a list, so there none means 0.
                let means_zero = |name: &str| {
                    !self.is_element && (text.is_empty() || name.eq_ignore_ascii_case(text))
                };
                let mut names = names.iter();
                let found =
                    names.find(|(name, number)| name == text || (*number == 0 && means_zero(name)));
                self.integer(found.map(|(_, number)| (*number).into()))
            }
            _ => self.integer(quoted(text)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if self.kind().is_some() {
            return Err(self.refusal());
        }
        let Self { field, out, .. } = self;
        while list.next_element_seed(Value { field, is_element: true, out })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, map: A) -> Result<(), A::Error> {
        let Some(Kind::Message(schema)) = self.kind() else { return Err(self.refusal()) };
        // The length is known only afterwards. Most take one byte, and then nothing is moved.
        self.begin_bytes(0);
        let start = self.out.len();
        Object { schema, out: self.out }.visit_map(map)?;
        let mut len = Vec::new();
        encode_varint((self.out.len() - start) as u64, &mut len);
        self.out.splice(start - 1..start, len);
        Ok(())
    }
}
