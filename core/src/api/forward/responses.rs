//! Receives the source's response to a write. It cannot be requested again, and a client that reads
//! slowly must not block the shared connection. So it is received at once: into memory if the
//! response budget permits, and otherwise into a scratch file.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use metastore_messages::data_dir::Name;
use metastore_messages::etcdserverpb as pb;
use prost::Message;
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::api::status;
use crate::api::wire::response::{EncodedResponse, LATER_PART_BYTES, Later, UNCOUNTED_BYTES};
use crate::api::worker::call::Call;
use crate::api::worker::context::Context;
use crate::api::worker::header;
use crate::disk::unnamed;
use crate::replica::Scratch;
use crate::source::Incoming;

pub(super) async fn receive(
    call: &Call,
    mut incoming: Incoming,
) -> Result<EncodedResponse, Status> {
    let context = &call.worker.context;
    // Every response has its header in the same field.
    let header = Some(header::at(context, incoming.revision));
    let mut response = EncodedResponse::of(&pb::CompactionResponse { header });
    let mut memory = context.admission.response_memory.share(&call.record.connection.client);
    if incoming.left <= UNCOUNTED_BYTES || memory.grow(incoming.left) {
        let mut body = BytesMut::with_capacity(incoming.left);
        while let Some(part) = incoming.next().await? {
            body.extend_from_slice(&part);
        }
        response.body = body.freeze();
    } else {
        response.later = Some(spool(context, incoming).await?);
    }
    Ok(EncodedResponse { memory: Some(memory), ..response })
}

async fn spool(context: &Context, mut incoming: Incoming) -> Result<Later, Status> {
    let (replica, len) = (&context.replica, incoming.left);
    let mut space = Scratch::new(Arc::clone(&replica.quota), Arc::clone(&replica.status));
    space.reserve(len as u64).map_err(lost)?;
    let directory = context.settings().member.data_dir.join(Name::State);
    let mut file = on_pool(move || unnamed::create(&directory)).await?;
    while let Some(part) = incoming.next().await? {
        file = on_pool(move || file.write_all(&part).map(|()| file)).await?;
    }
    let mut sent = 0;
    let next = move |bytes: usize| {
        let (_space, mut part) = (&space, vec![0; bytes.min(len - sent)]);
        file.read_exact_at(&mut part, sent as u64).map_err(lost)?;
        sent += part.len();
        Ok((!part.is_empty()).then(|| Bytes::from(part)))
    };
    Ok(Later { len, longest: 0, next: Box::new(next) })
}

async fn on_pool(
    work: impl FnOnce() -> std::io::Result<File> + Send + 'static,
) -> Result<File, Status> {
    spawn_blocking(work).await.map_err(lost)?.map_err(lost)
}

fn lost<E>(_error: E) -> Status {
    status::RESPONSE_LOST.into()
}

pub(super) fn decode<M: Message + Default>(response: EncodedResponse) -> Result<M, Status> {
    let mut whole = response.body.to_vec();
    if let Some(Later { mut next, .. }) = response.later {
        while let Some(part) = next(LATER_PART_BYTES)? {
            whole.extend_from_slice(&part);
        }
    }
    M::decode(Bytes::from(whole)).map_err(|_invalid| status::CONNECTION_LOST.into())
}
