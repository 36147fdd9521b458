//! Recognises the objects that a Kubernetes API server stores, and whether they are being deleted.

use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;

const PROTOBUF_MAGIC: &[u8] = b"k8s\0";
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// Begins a value that was written with `--storage-compression-config`.
const COMPRESSED_PREFIX: &[u8] = b"\0k8s";

/// What a stored value shows about the state of its Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    Active,
    /// It has a `deletionTimestamp`, so Kubernetes deletes it when its finalizers are gone.
    Terminating,
    /// It is encrypted or compressed, so its state is not known.
    Opaque,
}

impl Object {
    /// Classifies a stored value, which may be protobuf, JSON, encrypted or compressed. Returns
    /// `None` if the value is not a Kubernetes object.
    pub fn of(value: &[u8]) -> Option<Self> {
        if value.starts_with(ENCRYPTED_PREFIX) || value.starts_with(COMPRESSED_PREFIX) {
            return Some(Self::Opaque);
        }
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
    use super::*;

    #[test]
    fn only_the_timestamp_in_the_objects_own_metadata_counts() {
        let json = |rest: &str| format!(r#"{{"apiVersion":"v1",{rest}}}"#).into_bytes();
        let template = r#""metadata":{},"spec":{"metadata":{"deletionTimestamp":"x"}}"#;
        for (value, expected) in [
            (b"k8s\0\x0a\x00\x12\x05\x0a\x03\x0a\x01a".to_vec(), Some(Object::Active)),
            (b"k8s\0\x12\x06\x0a\x04\x4a\x02\x08\x01".to_vec(), Some(Object::Terminating)),
            (b"k8s\0\x12\x7f".to_vec(), None),
            (b"k8s:enc:aescbc:v1:key1:\xff".to_vec(), Some(Object::Opaque)),
            (b"\0k8s\x01CRC!\xff".to_vec(), Some(Object::Opaque)),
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
