//! Encodes and decodes the rows that store the cluster's role.
//!
//! A *standby* is a live copy of another cluster, its *source*. A *take-over* makes the standby
//! writable in place of its source, and a *hand-over* is the source's part in a take-over. The
//! source's *bump* is the revision to which `etcdutl snapshot restore --bump-revision` has raised
//! it.
//!
//! Numbers are big endian. A decoder returns `None` if the row is malformed.

use metastore_domain::role::{
    Cause, Comparison, HandOver, Phase, SourceKind, Standby, Stop, Successor, TakeOver,
};

use super::codec::encode_number;

/// Encodes the row `meta/standby`:
///
/// | bytes | field |
/// |---|---|
/// | 8 | the source's cluster id |
/// | 8 | the source's bump; 0 for none |
/// | 1 | why the standby has stopped following; 0 if it has not |
/// | 8 | the revision of the last comparison with the source; 0 before the first |
/// | 1 | 1 if that comparison found the data equal, otherwise 0 |
pub(super) fn encode_standby(standby: &Standby) -> Vec<u8> {
    let stopped = standby.stopped.map_or(0, |it| it as u8);
    let Comparison { revision, is_equal } =
        standby.comparison.unwrap_or(Comparison { revision: 0, is_equal: false });
    let id = standby.source_cluster_id.to_be_bytes();
    let bump = encode_number(standby.source_bump.unwrap_or(0));
    [&id[..], &bump, &[stopped], &encode_number(revision), &[is_equal.into()]].concat()
}

pub(super) fn decode_standby(row: &[u8]) -> Option<Standby> {
    let (id, rest) = row.split_first_chunk()?;
    let (bump, [stopped, rest @ ..]) = rest.split_first_chunk()? else { return None };
    let (revision, [is_equal @ (0 | 1)]) = rest.split_first_chunk()? else { return None };
    let revision = i64::from_be_bytes(*revision);
    Some(Standby {
        source_cluster_id: u64::from_be_bytes(*id),
        source_bump: Some(i64::from_be_bytes(*bump)).filter(|it| *it > 0),
        stopped: if *stopped == 0 { None } else { Some(Stop::from_number((*stopped).into())?) },
        comparison: (revision > 0).then_some(Comparison { revision, is_equal: *is_equal == 1 }),
    })
}

/// Encodes the row `meta/take-over`:
///
/// | bytes | field |
/// |---|---|
/// | 8 | the number of the attempt, counted from 1 |
/// | 8 | the source's cluster id |
/// | 8 | the source's bump; 0 for none |
/// | 8 | the source's last revision |
/// | 1 | the phase |
/// | 1 | why the attempt was undone; 0 in other phases |
/// | 0 or 1 | the byte 1 if the source is metastore; absent if it is etcd |
pub(super) fn encode_take_over(take_over: &TakeOver) -> Vec<u8> {
    let TakeOver { attempt, phase, source_kind, source_cluster_id, source_bump, revision } =
        *take_over;
    let phase_and_cause = match phase {
        Phase::Fencing => [1, 0],
        Phase::Undone(cause) => [2, cause as u8],
        Phase::Settling => [3, 0],
        Phase::Finished => [4, 0],
    };
    let ids = [attempt, source_cluster_id].map(u64::to_be_bytes);
    let revisions = [source_bump.unwrap_or(0), revision].map(i64::to_be_bytes);
    let kind: &[u8] = if source_kind == SourceKind::Metastore { &[1] } else { &[] };
    [ids.as_flattened(), revisions.as_flattened(), &phase_and_cause, kind].concat()
}

pub(super) fn decode_take_over(row: &[u8]) -> Option<TakeOver> {
    let (&[attempt, source, bump, revision], rest) = row.as_chunks::<8>() else { return None };
    let (phase_and_cause, source_kind) = match rest.split_first_chunk()? {
        (bytes, []) => (bytes, SourceKind::Etcd),
        (bytes, [1]) => (bytes, SourceKind::Metastore),
        _ => return None,
    };
    let phase = match *phase_and_cause {
        [1, 0] => Phase::Fencing,
        [2, cause] => Phase::Undone(Cause::from_number(cause.into())?),
        [3, 0] => Phase::Settling,
        [4, 0] => Phase::Finished,
        _ => return None,
    };
    Some(TakeOver {
        attempt: u64::from_be_bytes(attempt),
        phase,
        source_kind,
        source_cluster_id: u64::from_be_bytes(source),
        source_bump: Some(i64::from_be_bytes(bump)).filter(|it| *it > 0),
        revision: i64::from_be_bytes(revision),
    })
}

/// Encodes the row `meta/hand-over`:
///
/// | bytes | field |
/// |---|---|
/// | 8 | how often this cluster has handed over |
/// | 8 | the cluster id of its newest successor |
/// | 8 | how often that successor had handed over |
pub(super) fn encode_hand_over(hand_over: &HandOver) -> Vec<u8> {
    let HandOver { count, successor } = *hand_over;
    [count, successor.cluster_id, successor.hand_overs].map(u64::to_be_bytes).concat()
}

pub(super) fn decode_hand_over(row: &[u8]) -> Option<HandOver> {
    let (&[count, cluster_id, hand_overs], []) = row.as_chunks::<8>() else { return None };
    let [count, cluster_id, hand_overs] = [count, cluster_id, hand_overs].map(u64::from_be_bytes);
    Some(HandOver { count, successor: Successor { cluster_id, hand_overs } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_of_a_take_over_has_its_documented_bytes() {
        let number = |it| [0, 0, 0, 0, 0, 0, 0, it];
        for (phase, end) in [
            (Phase::Fencing, [1, 0]),
            (Phase::Undone(Cause::TimedOut), [2, 6]),
            (Phase::Settling, [3, 0]),
            (Phase::Finished, [4, 0]),
        ] {
            let state = TakeOver {
                attempt: 1,
                phase,
                source_kind: SourceKind::Etcd,
                source_cluster_id: 2,
                source_bump: Some(3),
                revision: 4,
            };
            let row = [[1, 2, 3, 4].map(number).as_flattened(), &end].concat();
            assert_eq!(
                (encode_take_over(&state), decode_take_over(&row)),
                (row.clone(), Some(state))
            );
            assert_eq!(decode_take_over(&row[1..]), None);
            let state = TakeOver { source_kind: SourceKind::Metastore, ..state };
            let row = [&row[..], &[1]].concat();
            assert_eq!(
                (encode_take_over(&state), decode_take_over(&row)),
                (row.clone(), Some(state))
            );
        }
    }

    #[test]
    fn the_row_of_a_hand_over_has_its_documented_bytes() {
        let state = HandOver { count: 1, successor: Successor { cluster_id: 2, hand_overs: 3 } };
        let row = [1, 2, 3].map(|it| [0, 0, 0, 0, 0, 0, 0, it]).concat();
        assert_eq!((encode_hand_over(&state), decode_hand_over(&row)), (row.clone(), Some(state)));
        assert_eq!(decode_hand_over(&row[1..]), None);
    }
}
