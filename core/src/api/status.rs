//! Converts this member's failures into gRPC errors for clients. The fixed errors are defined in
//! `rpc/status.rs`, and re-exported here.

use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::Fault;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::api::auth::passwords::PasswordError;
use crate::api::limits::{Client, TooMany};
use crate::replica::{Unavailable, Unreadable, Withheld};
pub use crate::rpc::status::*;

/// The error for a password that could not be hashed or verified.
pub fn password(error: PasswordError) -> Status {
    match error {
        PasswordError::TooLong => PASSWORD_TOO_LONG.into(),
        PasswordError::TooMany(refused) => too_many(refused),
    }
}

/// The error for a request that this member cannot serve now. etcd's clients do not automatically
/// retry a write after the text of `TIMED_OUT`, which matters because the write may still be
/// applied.
pub fn unavailable(unavailable: Unavailable) -> Status {
    let known = match unavailable {
        Unavailable::NoLeader => NO_LEADER,
        Unavailable::Overloaded => return overloaded(),
        Unavailable::Stopping => STOPPED,
        Unavailable::TimedOut => TIMED_OUT,
        Unavailable::LeaderFailed => LEADER_FAILED,
        Unavailable::ConnectionLost => CONNECTION_LOST,
    };
    known.into()
}

/// Advice for the operator of a member that serves no data because it finds no leader.
pub const EXPORT_ADVICE: &str =
    "if the other members are lost, stop this one and read its data with `metastore-core export`";

/// The error for a call to a member that refuses to serve its data, because that data may be
/// outdated or is not the data that clients expect.
pub fn withheld(why: Withheld) -> Status {
    match why {
        Withheld::CatchingUp => unfit(why),
        Withheld::OldRights => Status::unavailable(format!(
            "metastore: {why}; ask another member, or, {EXPORT_ADVICE}"
        )),
        Withheld::SourceUsers => Status::unavailable(format!(
            "metastore: {why}; send requests to the source, and see this member's log"
        )),
        // Retrying cannot help, so this uses a code that clients do not retry. Otherwise they would
        // not show the message.
        Withheld::NeverWritten => Status::failed_precondition(format!(
            "metastore: {why}; send requests to the source, and see this member's log"
        )),
    }
}

/// The error for another host that calls a standby without the certificate that the source
/// requires.
pub fn needs_certificate() -> Status {
    Status::permission_denied(
        "metastore: this standby presents a certificate to its source, so it serves other hosts \
         only if they present one too; see this member's log",
    )
}

/// The error for a call that exceeds a rate limit or gets no slot in the proposal queue. Its
/// metadata tells gRPC clients when to retry.
pub fn too_many(refused: TooMany) -> Status {
    let millis = refused.again_after.as_micros().div_ceil(1000);
    let mut metadata = MetadataMap::new();
    metadata.insert("grpc-retry-pushback-ms", i32::try_from(millis).unwrap_or(i32::MAX).into());
    let StaticStatus { code, text } = TOO_MANY_REQUESTS;
    Status::with_metadata(code, text, metadata)
}

/// "Too many requests" when core cannot predict the wait. Tells the client to retry after 1 s.
pub fn overloaded() -> Status {
    too_many(TooMany { again_after: Duration::from_secs(1) })
}

/// The error for a call that the memory budget has refused. A "too many requests" refusal is also
/// counted for `client`.
pub fn no_memory(client: &Client, refusal: StaticStatus) -> Status {
    if refusal != TOO_MANY_REQUESTS {
        return refusal.into();
    }
    client.refused.fetch_add(1, Ordering::Relaxed);
    overloaded()
}

/// Logs a failed read of the store, and returns the error for the client. Such a fault stops the
/// member.
pub fn fault(fault: &Fault) -> Status {
    tracing::error!("a read of the store failed: {fault}");
    Status::new(Code::Internal, format!("metastore: {fault}"))
}

/// The error for a read that was rejected or has failed.
pub fn unreadable(unreadable: &Unreadable) -> Status {
    match unreadable {
        Unreadable::Rejected(rejection) => rejected(*rejection),
        Unreadable::Fault(broken) => fault(broken),
        Unreadable::NoMemory => overloaded(),
        Unreadable::Unsortable => Status::resource_exhausted(format!(
            "metastore: {unreadable}; set a limit, or sort by key"
        )),
    }
}

/// Converts an error that occurred while the response of an applied write was being read.
/// "Compacted" and "too many requests" are replaced, because they would tell the client that the
/// write was refused.
pub fn after_write(status: Status) -> Status {
    match status.code() {
        code if code == COMPACTED.code => RESPONSE_COMPACTED.into(),
        Code::ResourceExhausted => RESPONSE_WITHOUT_MEMORY.into(),
        _ => status,
    }
}

/// The error for a bug: the replica has returned the outcome of another kind of command.
pub fn unexpected() -> Status {
    Status::internal("metastore: the outcome belongs to another command; please report this bug")
}
