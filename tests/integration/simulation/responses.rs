//! Makes a client's response of the replica's, so that it can be compared with the model's.

use metastore_core::replica::{Listing, Reader, Slices, Taken, Unreadable};
use metastore_domain::effects::{Deleted, OperationResponse, Response, TxnResponse};
use metastore_domain::view::Detail;
use metastore_domain::{Fault, KeyValue};
use metastore_tests::client::response::{ClientResponse, Found, Kv, kv};

/// The client's response. Rows that the response only refers to are read here, as the server
/// does.
pub(crate) fn client_response(
    response: &Response,
    reader: &Reader,
) -> Result<ClientResponse, Fault> {
    Ok(match response {
        Response::Put { previous } => put(previous, reader)?,
        Response::DeleteRange(deleted) => delete(*deleted, reader)?,
        Response::Txn(txn) => transaction(txn, reader)?,
        Response::Compact => ClientResponse::Compact,
        Response::LeaseGrant { id, ttl } => ClientResponse::LeaseGrant { id: *id, ttl: *ttl },
        Response::LeaseRevoke => ClientResponse::LeaseRevoke,
        Response::LeaseCheckpoint => ClientResponse::LeaseCheckpoint,
        Response::Alarms(alarms) => ClientResponse::Alarms(alarms.clone()),
        Response::PublishMember | Response::Follow => ClientResponse::PublishMember,
        Response::ChangeMember => ClientResponse::ChangeMember,
        Response::Auth | Response::Evictions(_) => ClientResponse::Auth,
    })
}

fn transaction(txn: &TxnResponse, reader: &Reader) -> Result<ClientResponse, Fault> {
    let operation = |response: &OperationResponse| match response {
        OperationResponse::Range(at) => {
            let listing = reader.list_at(at.clone(), &reader.keep());
            Ok(ClientResponse::Range(found(listing).map_err(as_fault)?.0))
        }
        OperationResponse::Put { previous } => put(previous, reader),
        OperationResponse::PutWithLoggedPrevious { previous } => {
            let mut replaced = reader.removed(*previous, &reader.keep());
            Ok(ClientResponse::Put { previous: kvs(&mut replaced).map_err(as_fault)?.pop() })
        }
        OperationResponse::DeleteRange(deleted) => delete(*deleted, reader),
        OperationResponse::Txn(nested) => transaction(nested, reader),
    };
    let results = txn.results.iter().map(|it| Ok((it.revision, operation(&it.response)?)));
    Ok(ClientResponse::Txn {
        succeeded: txn.succeeded,
        results: results.collect::<Result<_, Fault>>()?,
    })
}

fn put(previous: &Option<KeyValue>, reader: &Reader) -> Result<ClientResponse, Fault> {
    let Some(previous) = previous.clone() else {
        return Ok(ClientResponse::Put { previous: None });
    };
    let mut replaced = reader.replaced(previous, i64::MIN + 1, &reader.keep());
    Ok(ClientResponse::Put { previous: kvs(&mut replaced).map_err(as_fault)?.pop() })
}

fn delete(deleted: Deleted, reader: &Reader) -> Result<ClientResponse, Fault> {
    let mut removed = reader.removed(deleted, &reader.keep());
    let previous = kvs(&mut removed).map_err(as_fault)?;
    Ok(ClientResponse::DeleteRange { deleted: deleted.count, previous })
}

/// The whole response to a range, and the newest revision at that moment.
pub(crate) fn found(mut listing: Listing) -> Result<(Found, i64), Unreadable> {
    let kvs = kvs(&mut listing)?;
    let (summary, revision) = listing.summary()?;
    Ok((Found { kvs, more: summary.more, count: summary.count }, revision))
}

fn as_fault(error: Unreadable) -> Fault {
    Fault::corrupt(error.to_string())
}

/// All rows, read in slices of one, two, three and more. Every second slice ends because the next
/// row is refused.
fn kvs(rows: &mut impl Slices) -> Result<Vec<Kv>, Unreadable> {
    let mut kvs = Vec::new();
    let mut slice = 0;
    while rows.has_more() {
        slice += 1;
        let end = kvs.len() + slice;
        let refuses = slice % 2 == 0;
        rows.read(Detail::Whole, &mut |row| {
            if kvs.len() == end {
                return Taken::Refused;
            }
            kvs.push(kv(&row.to_owned()));
            if kvs.len() < end || refuses { Taken::More } else { Taken::Enough }
        })?;
    }
    Ok(kvs)
}
