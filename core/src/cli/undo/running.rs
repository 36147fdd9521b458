//! The calls that `metastore-core undo` makes to the running core, through the admin socket.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::Fault;
use metastore_domain::undo::{Key, Page, Scope};
use metastore_messages::admin as pb;
use metastore_messages::admin::undo_client::UndoClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::cli::admin_call;

/// The timeout of one call. Core's own timeouts normally expire first, except while a large delete
/// is being applied.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);

/// A client of the running core. Its reads return only the keys in `scope`.
pub(super) struct Running<'r> {
    pub socket: &'r Path,
    pub scope: &'r Scope,
}

/// The state of the store at the time of a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct State {
    pub revision: i64,
    pub compacted: i64,
    pub cluster_id: u64,
    pub is_standby: bool,
    pub has_alarm: bool,
}

impl Running<'_> {
    /// Reads the page of keys that begins at the key `from`, as of `revision` (0 means the newest).
    /// The page is `None` if that revision cannot be read.
    pub(super) fn page(&self, from: Bytes, revision: i64) -> Result<(Option<Page>, State), Fault> {
        let Scope { prefix, segment } = self.scope.clone();
        let request = pb::UndoReadRequest { prefix, from, revision, segment };
        let read = self.call(async |mut client| client.read(request).await)?;
        let pb::UndoReadResponse {
            revision,
            compacted_revision: compacted,
            cluster_id,
            is_standby,
            has_alarm,
            ..
        } = read;
        let state = State { revision, compacted, cluster_id, is_standby, has_alarm };
        let key = |pb::UndoKey { key, value, create_revision, mod_revision, has_lease }| Key {
            key,
            value,
            create: create_revision,
            modified: mod_revision,
            has_lease,
        };
        // `--segment` selects keys by a path segment after the prefix. A core of an earlier release
        // also matches the segment inside the prefix, and so returns too many keys. They are
        // dropped here: in a comparison with a backup they would count as created, and `--delete`
        // would remove them.
        let keys = read.keys.into_iter().filter(|it| self.scope.contains(&it.key));
        let page = Page::new(keys.map(key).collect(), read.next);
        Ok(((!read.is_unreadable).then_some(page), state))
    }

    pub(super) fn state(&self) -> Result<State, Fault> {
        // For a future revision, core returns no keys but still reports its state.
        let (_page, state) = self.page(Bytes::new(), i64::MAX)?;
        Ok(state)
    }

    /// Lists one page of the deletions in the history, beginning at `from`, or at the start of the
    /// history if `from` is `None`.
    pub(super) fn deletions(
        &self,
        from: Option<pb::HistoryPosition>,
    ) -> Result<pb::ListDeletionsResponse, Fault> {
        let Scope { prefix, segment } = self.scope.clone();
        let request = pb::ListDeletionsRequest { prefix, segment, from };
        self.call(async |mut client| client.list_deletions(request).await)
    }

    /// Asks which of the keys that the undo has put were deleted again.
    pub(super) fn check(
        &self,
        request: pb::UndoCheckRequest,
    ) -> Result<pb::UndoCheckResponse, Fault> {
        self.call(async |mut client| client.check(request).await)
    }

    pub(super) fn write(
        &self,
        request: pb::UndoWriteRequest,
    ) -> Result<pb::UndoWriteResponse, Fault> {
        self.call(async |mut client| client.write(request).await)
    }

    fn call<T>(
        &self,
        call: impl AsyncFnOnce(UndoClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Fault> {
        // A page contains whole values, however large, so the size of a response is not limited.
        let client = |channel| UndoClient::new(channel).max_decoding_message_size(usize::MAX);
        admin_call::call_service(self.socket, CALL_TIMEOUT, |channel| call(client(channel)))
            .map_err(|error| Fault::unavailable(error.sentence(self.socket)))
    }
}
