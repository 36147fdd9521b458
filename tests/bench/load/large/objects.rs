//! The keys and values of a cluster. A fifth of each value is random and the rest is text, so that
//! LZ4 shrinks one pod to about 30 %, as it does a real one.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::Failure;

/// The values of a kind are copies of this many texts.
const TEXTS: usize = 64;
/// Each part of a value of this size ends with its random fifth.
const PART_BYTES: usize = 2000;
/// A key ends with the number of its object.
const NUMBER_DIGITS: usize = 9;
/// Pods that are created together, and are neighbours in a list.
const DEPLOYMENT_PODS: u64 = 100;
const NAMESPACES: u64 = 50;
const NODE_PODS: u64 = 10;
pub(super) const NODE_OBJECTS: u64 = 2 + NODE_PODS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Lease,
    Node,
    Pod,
    Event,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Lease, Self::Node, Self::Pod, Self::Event];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lease => "leases",
            Self::Node => "nodes",
            Self::Pod => "pods",
            Self::Event => "events",
        }
    }

    pub(super) fn value_bytes(self) -> usize {
        match self {
            Self::Lease => 700,
            Self::Node => 55_000,
            Self::Pod => 10_000,
            Self::Event => 1000,
        }
    }

    /// The objects that a fill creates for each node. Events are only created by a run.
    pub(super) fn per_node(self) -> u64 {
        match self {
            Self::Lease | Self::Node => 1,
            Self::Pod => NODE_PODS,
            Self::Event => 0,
        }
    }

    /// The first key of the kind, and the key that follows its last.
    pub(super) fn range(self) -> (Bytes, Bytes) {
        let name = self.name();
        (format!("/registry/{name}/").into(), format!("/registry/{name}0").into())
    }

    /// As in a real cluster, the order of the keys is not the order of their creation.
    pub(super) fn key(self, number: u64) -> Bytes {
        let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 44;
        let deployment = number / DEPLOYMENT_PODS;
        let namespace = deployment % NAMESPACES;
        let owner = match self {
            Self::Lease => "kube-node-lease/node".into(),
            Self::Node => "node".into(),
            Self::Pod | Self::Event => format!("team-{namespace:02}/web-{deployment}"),
        };
        format!("/registry/{}/{owner}-{scattered:05x}-{number:0NUMBER_DIGITS$}", self.name()).into()
    }
}

/// The object that a fill creates in this turn: pods, their node and its lease, node by node.
pub(super) fn created(turn: u64) -> (Kind, u64) {
    let node = turn / NODE_OBJECTS;
    match turn % NODE_OBJECTS {
        NODE_PODS => (Kind::Node, node),
        pod @ 0..NODE_PODS => (Kind::Pod, node * NODE_PODS + pod),
        _ => (Kind::Lease, node),
    }
}

/// The number that `Kind::key` has made this key of.
pub(super) fn number_of(key: &[u8]) -> Result<usize, Failure> {
    let digits = key.last_chunk::<NUMBER_DIGITS>().ok_or("a key is not one of this load")?;
    Ok(str::from_utf8(digits)?.parse()?)
}

/// Makes values of one size.
pub(super) struct Values(Vec<Vec<u8>>);

impl Values {
    pub(super) fn new(bytes: usize) -> Self {
        let mut rng = SmallRng::seed_from_u64(0);
        Self((0..TEXTS).map(|_| text(bytes, &mut rng)).collect())
    }

    /// A new value, which ends with `stamp`.
    pub(super) fn make(&self, stamp: u64, rng: &mut SmallRng) -> Bytes {
        let mut value = self.0.get(rng.random_range(0..TEXTS)).cloned().unwrap_or_default();
        for part in value.chunks_mut(PART_BYTES) {
            let text_bytes = part.len() - part.len() / 5;
            rng.fill(part.split_at_mut(text_bytes).1);
        }
        if let Some(end) = value.last_chunk_mut() {
            *end = stamp.to_le_bytes();
        }
        value.into()
    }
}

pub(super) fn stamp_of(value: &[u8]) -> Option<u64> {
    value.last_chunk().copied().map(u64::from_le_bytes)
}

/// Labels, and then the managed fields and the status of one container after another.
fn text(bytes: usize, rng: &mut SmallRng) -> Vec<u8> {
    let app = rng.random::<u16>();
    let hash = rng.random::<u32>();
    let mut text = format!(
        r#"{{"metadata":{{"labels":{{"app.kubernetes.io/name":"web-{app}","pod-template-hash":"{hash:x}"}},"#
    );
    while text.len() < bytes {
        let name = rng.random_range(0..100);
        let minute = rng.random_range(10..60);
        text += &format!(
            concat!(
                r#""managedFields":{{"manager":"kubelet","operation":"Update","fieldsV1":{{"#,
                r#""f:containers":{{"k:{{\"name\":\"web-{name}\"}}":{{".":{{}},"f:image":{{}},"#,
                r#""f:name":{{}},"f:resources":{{".":{{}},"f:limits":{{".":{{}},"f:cpu":{{}},"#,
                r#""f:memory":{{}}}},"f:requests":{{".":{{}},"f:cpu":{{}},"f:memory":{{}}}}}}}}}}}}}},"#,
                r#""status":{{"id":"{id:012x}","image":"registry.example/web-{app}:{hash:x}","conditions":[{{"#,
                r#""type":"Ready","status":"True","lastTransitionTime":"2026-01-01T10:{minute}:00Z"}}]}},"#,
            ),
            name = name,
            id = rng.random::<u64>() >> 16,
            app = app,
            hash = hash,
            minute = minute,
        );
    }
    text.truncate(bytes);
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size_and_a_random_fifth() {
        let mut rng = SmallRng::seed_from_u64(1);
        for kind in Kind::ALL {
            let bytes = kind.value_bytes();
            let value = Values::new(bytes).make(7, &mut rng);
            assert_eq!((value.len(), stamp_of(&value)), (bytes, Some(7)));
            // Half of all random bytes are not ASCII.
            let percent = 200 * value.iter().filter(|byte| !byte.is_ascii()).count() / bytes;
            assert!((15..25).contains(&percent), "{kind:?}: {percent} % are random");
        }
    }

    #[test]
    fn a_key_is_in_the_range_of_its_kind_and_has_its_number() {
        for kind in Kind::ALL {
            let key = kind.key(1_234_567);
            let (first, end) = kind.range();
            assert!(first < key && key < end);
            assert_eq!(number_of(&key).unwrap(), 1_234_567);
        }
    }
}
