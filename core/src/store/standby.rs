//! The row `meta/standby`: the source's cluster id (8), the revision of its bump (8; 0 for none),
//! why following has stopped (1; 0 if it has not), the revision of the last comparison (8; 0 before
//! the first), and whether it agreed (1).

use metastore_domain::standby::{Comparison, Standby, Stop};

use super::codec::encode_number;

pub(super) fn encode(standby: &Standby) -> Vec<u8> {
    let stopped = standby.stopped.map_or(0, |it| it as u8);
    let (revision, is_equal) =
        standby.comparison.map_or((0, false), |it| (it.revision, it.is_equal));
    let id = standby.source_cluster_id.to_be_bytes();
    let bump = encode_number(standby.source_bump.unwrap_or(0));
    [&id[..], &bump, &[stopped], &encode_number(revision), &[is_equal.into()]].concat()
}

pub(super) fn decode(row: &[u8]) -> Option<Standby> {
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
