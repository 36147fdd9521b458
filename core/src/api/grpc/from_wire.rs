//! Converts a complete request message into the argument of its handler, and determines which rate
//! limits apply to it.

use bytes::Bytes;
use prost::Message;
use tonic::Status;

use crate::api::limits::READING_TXN;
use crate::api::telemetry::rpc_metrics::RpcMetrics;
use crate::api::wire::fields::fields;

/// What a handler takes: a decoded message, or its bytes.
pub trait FromWire: Sized {
    fn from_wire(bytes: Bytes) -> Result<Self, Status>;

    /// The call type, which selects the rate limits (`api/limits/rules.rs`); usually that of the
    /// RPC.
    fn call_type(_bytes: &Bytes, rpc: &RpcMetrics) -> usize {
        rpc.call_type
    }
}

impl<M: Message + Default> FromWire for M {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        M::decode(bytes).map_err(|error| {
            Status::internal(format!("grpc: error unmarshalling request: {error}"))
        })
    }
}

/// A transaction, which its handler checks before it decodes it.
pub struct EncodedTxn(pub Bytes);

impl FromWire for EncodedTxn {
    fn from_wire(bytes: Bytes) -> Result<Self, Status> {
        Ok(Self(bytes))
    }

    fn call_type(bytes: &Bytes, rpc: &RpcMetrics) -> usize {
        if only_reads(bytes) { READING_TXN } else { rpc.call_type }
    }
}

/// Whether both branches of an encoded transaction contain only ranges. It inspects the field tags,
/// so the transaction need not be decoded.
fn only_reads(txn: &[u8]) -> bool {
    /// `success` and `failure` of a `TxnRequest`.
    const BRANCHES: std::ops::RangeInclusive<u32> = 2..=3;
    /// `request_range` of a `RequestOp`.
    const RANGE: u32 = 1;
    fields(txn)
        .filter(|(tag, _)| BRANCHES.contains(tag))
        .all(|(_, operation)| fields(operation).all(|(tag, _)| tag == RANGE))
}
