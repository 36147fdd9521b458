//! Encodes one JSON object as a protobuf message, by protobuf's JSON mapping.
//!
//! Unknown fields are ignored, as in etcd. etcd also treats every unknown enum name as 0, so that a
//! misspelled compare can succeed. Here an unknown name is refused, unless it is empty or differs
//! from the name of the value 0 only in letter case.
//!
//! Errors never quote a value from the request, which may be a password. serde_json limits the
//! nesting to 128 levels.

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
/// At or above this magnitude, the parser may have rounded a number that has a fraction or an
/// exponent.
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
        while let Some(known) = map.next_key_seed(FieldName(self.schema))? {
            let Some(field) = known else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let name = &field.name;
            let is_first_mention = seen.insert(field.index);
            if !is_first_mention {
                return Err(Error::custom(format_args!("the field {name} is given twice")));
            }
            let before = self.out.len();
            map.next_value_seed(Value { field, is_element: false, out: self.out })?;
            // A `null` appends nothing, and so does not count as the choice of a oneof.
            let is_set = self.out.len() > before;
            if is_set && let Some(oneof) = field.oneof {
                let is_first_choice = chosen_oneofs.insert(oneof);
                if !is_first_choice {
                    return Err(Error::custom(format_args!(
                        "{name} is the second field of a oneof"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// A set of fields, with one bit per field index. A test ensures that no message has more than 64
/// fields.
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

/// Reads a JSON key, and looks up the field with that name.
struct FieldName(&'static Schema);

impl<'de> DeserializeSeed<'de> for FieldName {
    type Value = Option<&'static Field>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName {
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
    /// The type of the expected value, or `None` if a list is expected.
    fn kind(&self) -> Option<&'static Kind> {
        (self.is_element || !self.field.is_list).then_some(&self.field.kind)
    }

    fn refusal<E: Error>(&self) -> E {
        let expected: &dyn serde::de::Expected = self;
        E::custom(format_args!("the field {} takes {expected}", self.field.name))
    }

    fn append_varint(self, value: u64) {
        encode_key(self.field.number, WireType::Varint, self.out);
        encode_varint(value, self.out);
    }

    /// Appends an integer. Refuses it if it is `None` or does not fit the field's type.
    fn append_integer<E: Error>(self, value: Option<i128>) -> Result<(), E> {
        let encoded = value.and_then(|value| match self.kind()? {
            Kind::Int64 => i64::try_from(value).ok().map(i64::cast_unsigned),
            Kind::Uint64 => u64::try_from(value).ok(),
            Kind::Uint32 => u32::try_from(value).ok().map(u64::from),
            Kind::Enum(_) => i32::try_from(value).ok().map(|it| i64::from(it).cast_unsigned()),
            _ => None,
        });
        let encoded = encoded.ok_or_else(|| self.refusal())?;
        self.append_varint(encoded);
        Ok(())
    }

    fn begin_bytes(&mut self, len: usize) {
        encode_key(self.field.number, WireType::LengthDelimited, self.out);
        encode_varint(len as u64, self.out);
    }

    fn append_base64<E: Error>(mut self, text: &str) -> Result<(), E> {
        // Line breaks are removed, because the `base64` tool inserts them and etcd ignores them.
        // Two searches for one character each are much faster than one search for either.
        let has_breaks = text.contains('\r') || text.contains('\n');
        let joined = has_breaks.then(|| text.replace(['\r', '\n'], ""));
        let text = joined.as_deref().unwrap_or(text);
        let digit_count = text.trim_end_matches('=').len();
        // Four digits of base64 encode three bytes.
        self.begin_bytes(digit_count * 3 / 4);
        let is_padded_well = digit_count == text.len() || text.len().is_multiple_of(4);
        if !is_padded_well {
            return Err(self.refusal());
        }
        let start = self.out.len();
        for alphabet in &ALPHABETS {
            // A failed attempt may have appended bytes.
            self.out.truncate(start);
            let decoded = alphabet.decode_vec(text, self.out);
            if decoded.is_ok() {
                return Ok(());
            }
        }
        Err(self.refusal())
    }
}

/// The value of a number with a fraction or an exponent, if it is exactly an integer.
fn exact_integer(number: f64) -> Option<i128> {
    (number.fract() == 0.0 && number.abs() < EXACT_MAX).then_some(number as i128)
}

/// The value of a JSON number in quotes.
fn parse_quoted_integer(text: &str) -> Option<i128> {
    let number: serde_json::Number = text.parse().ok()?;
    number.as_i128().or_else(|| exact_integer(number.as_f64()?))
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

    /// `null` leaves a field unset, but is not allowed in a list.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.is_element { Err(self.refusal()) } else { Ok(()) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        let Some(Kind::Bool) = self.kind() else { return Err(self.refusal()) };
        self.append_varint(value.into());
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.append_integer(Some(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.append_integer(Some(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.append_integer(exact_integer(value))
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<(), E> {
        match self.kind() {
            Some(Kind::Bytes) => self.append_base64(text),
            Some(Kind::String) => {
                self.begin_bytes(text.len());
                self.out.extend_from_slice(text.as_bytes());
                Ok(())
            }
            Some(Kind::Enum(names)) => {
                // In a list, only exact names are accepted. etcd drops an unknown name from a list
                // instead of treating it as 0.
                let means_zero = |name: &str| {
                    !self.is_element && (text.is_empty() || name.eq_ignore_ascii_case(text))
                };
                let mut names = names.iter();
                let found =
                    names.find(|(name, number)| name == text || (*number == 0 && means_zero(name)));
                self.append_integer(found.map(|(_, number)| (*number).into()))
            }
            _ => self.append_integer(parse_quoted_integer(text)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if self.kind().is_some() {
            return Err(self.refusal());
        }
        let Self { field, out, .. } = self;
        // Each element appends itself to `out` as it is parsed.
        while list.next_element_seed(Value { field, is_element: true, out })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, map: A) -> Result<(), A::Error> {
        let Some(Kind::Message(schema)) = self.kind() else { return Err(self.refusal()) };
        // The length is known only afterwards, so a placeholder of one byte is written and then
        // replaced. Most lengths fit into one byte, and then nothing has to be moved.
        self.begin_bytes(0);
        let start = self.out.len();
        Object { schema, out: self.out }.visit_map(map)?;
        let mut len = Vec::new();
        encode_varint((self.out.len() - start) as u64, &mut len);
        self.out.splice(start - 1..start, len);
        Ok(())
    }
}
