//! Recognises the objects that a Kubernetes API server stores, and whether they are being deleted.

use std::borrow::Cow;
use std::io::Read;

use flate2::bufread::DeflateDecoder;
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;

const PROTOBUF_MAGIC: &[u8] = b"k8s\0";
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// Begins a value that was written with `--storage-compression-config`. One byte for the algorithm
/// and a checksum of four bytes follow.
const FRAME_MAGIC: &[u8] = b"\0k8s";
const ALGORITHM_NONE: u8 = 0;
const ALGORITHM_DEFLATE: u8 = 1;
/// The API server compresses no object that is larger than this.
const INFLATED_BYTES_MAX: usize = 1472 * 1024;

/// What a stored value shows about the state of its Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    Active,
    /// It has a `deletionTimestamp`, so Kubernetes deletes it when its finalizers are gone.
    Terminating,
    Encrypted,
}

impl Object {
    /// Classifies a stored value, which may be protobuf or JSON, and compressed or encrypted.
    /// Returns `None` if the value is not a Kubernetes object.
    pub fn of(value: &[u8]) -> Option<Self> {
        if value.starts_with(ENCRYPTED_PREFIX) {
            return Some(Self::Encrypted);
        }
        let content = decompressed(value)?;
        let value: &[u8] = &content;
        let is_terminating = if let Some(envelope) = value.strip_prefix(PROTOBUF_MAGIC) {
            Envelope::decode(envelope).ok()?.raw?.metadata?.deletion_timestamp.is_some()
        } else if value.starts_with(b"{") {
            serde_json::from_slice::<JsonObject>(value).ok()?.metadata.deletion_timestamp.is_some()
        } else {
            return None;
        };
        Some(if is_terminating { Self::Terminating } else { Self::Active })
    }

    pub fn is_terminating(value: &[u8]) -> bool {
        Self::of(value) == Some(Self::Terminating)
    }
}

/// Returns the content of a compressed value, any other value unchanged, and `None` if the value
/// cannot be decompressed. The checksum is not verified, because the store has its own.
fn decompressed(value: &[u8]) -> Option<Cow<'_, [u8]>> {
    let Some(frame) = value.strip_prefix(FRAME_MAGIC) else {
        return Some(Cow::Borrowed(value));
    };
    let (&[algorithm, ..], body) = frame.split_first_chunk::<5>()?;
    match algorithm {
        ALGORITHM_NONE => Some(Cow::Borrowed(body)),
        ALGORITHM_DEFLATE => inflated(body).map(Cow::Owned),
        _ => None,
    }
}

/// Decodes the content's length as a varint, followed by a raw DEFLATE stream.
fn inflated(mut body: &[u8]) -> Option<Vec<u8>> {
    let len = prost::decode_length_delimiter(&mut body).ok()?;
    if len > INFLATED_BYTES_MAX {
        return None;
    }
    let mut content = vec![0; len];
    DeflateDecoder::new(body).read_exact(&mut content).ok()?;
    Some(content)
}

/// `runtime.Unknown` of Kubernetes. These messages declare only the fields that are read.
#[derive(Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    raw: Option<ProtobufObject>,
}

#[derive(Message)]
struct ProtobufObject {
    #[prost(message, optional, tag = "1")]
    metadata: Option<ProtobufMetadata>,
}

#[derive(Message)]
struct ProtobufMetadata {
    #[prost(message, optional, tag = "9")]
    deletion_timestamp: Option<()>,
}

#[derive(Deserialize)]
struct JsonObject {
    /// Required so that other JSON with a key `metadata` is not taken for a Kubernetes object.
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    metadata: JsonMetadata,
}

#[derive(Deserialize)]
struct JsonMetadata {
    #[serde(rename = "deletionTimestamp")]
    deletion_timestamp: Option<IgnoredAny>,
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::DeflateEncoder;

    use super::*;

    const TERMINATING: &[u8] = b"k8s\0\x12\x06\x0a\x04\x4a\x02\x08\x01";

    fn deflated(content: &[u8]) -> Vec<u8> {
        let mut value = b"\0k8s\x01CRC!".to_vec();
        prost::encode_length_delimiter(content.len(), &mut value).unwrap();
        DeflateEncoder::new(content, Compression::fast()).read_to_end(&mut value).unwrap();
        value
    }

    #[test]
    fn a_compressed_object_is_classified_by_its_content() {
        let stored = [b"\0k8s\0CRC!".as_slice(), TERMINATING].concat();
        assert_eq!(Object::of(&stored), Some(Object::Terminating));
        assert_eq!(Object::of(&deflated(TERMINATING)), Some(Object::Terminating));
        let active = deflated(br#"{"apiVersion":"v1","metadata":{}}"#);
        assert_eq!(Object::of(&active), Some(Object::Active));
    }

    #[test]
    fn a_value_that_cannot_be_decompressed_is_no_object() {
        let unknown = [b"\0k8s\x02CRC!".as_slice(), TERMINATING].concat();
        assert_eq!(Object::of(&unknown), None);
        assert_eq!(Object::of(&deflated(&deflated(TERMINATING))), None);
        let whole = deflated(TERMINATING);
        for len in 0..whole.len() / 2 {
            assert_eq!(Object::of(whole.split_at(len).0), None, "{len} bytes");
        }
    }

    #[test]
    fn an_object_is_inflated_only_up_to_the_limit_of_the_api_server() {
        let mut content = br#"{"apiVersion":"v1","metadata":{}}"#.to_vec();
        content.resize(INFLATED_BYTES_MAX, b' ');
        assert_eq!(Object::of(&deflated(&content)), Some(Object::Active));
        content.push(b' ');
        assert_eq!(Object::of(&deflated(&content)), None);
    }

    #[test]
    fn only_the_timestamp_in_the_objects_own_metadata_counts() {
        let json = |rest: &str| format!(r#"{{"apiVersion":"v1",{rest}}}"#).into_bytes();
        let template = r#""metadata":{},"spec":{"metadata":{"deletionTimestamp":"x"}}"#;
        for (value, expected) in [
            (b"k8s\0\x0a\x00\x12\x05\x0a\x03\x0a\x01a".to_vec(), Some(Object::Active)),
            (b"k8s\0\x12\x06\x0a\x04\x4a\x02\x08\x01".to_vec(), Some(Object::Terminating)),
            (b"k8s\0\x12\x7f".to_vec(), None),
            (b"k8s:enc:aescbc:v1:key1:\xff".to_vec(), Some(Object::Encrypted)),
            (json(r#""metadata":{"deletionTimestamp":"x"}"#), Some(Object::Terminating)),
            (json(r#""metadata":{"deletionTimestamp":null}"#), Some(Object::Active)),
            (json(template), Some(Object::Active)),
            (br#"{"allow":1,"apiVersion":"v1","metadata":{}}"#.to_vec(), Some(Object::Active)),
            (br#"{"kind":"cat","metadata":{}}"#.to_vec(), None),
            (Vec::new(), None),
        ] {
            assert_eq!(Object::of(&value), expected, "{}", value.escape_ascii());
        }
    }
}
