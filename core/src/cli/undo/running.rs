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
pub(super) struct RunningCore<'r> {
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

impl State {
    fn of(response: &pb::UndoReadResponse) -> Self {
        Self {
            revision: response.revision,
            compacted: response.compacted_revision,
            cluster_id: response.cluster_id,
            is_standby: response.is_standby,
            has_alarm: response.has_alarm,
        }
    }
}

/// The result of [`RunningCore::read_page`].
pub(super) enum PageRead {
    Found(Page),
    /// The revision is compacted, or in the future.
    Unreadable(State),
}

impl RunningCore<'_> {
    /// Reads the page of keys that begins at the key `from`, as of `revision` (0 means the newest).
    pub(super) fn read_page(&self, from: Bytes, revision: i64) -> Result<PageRead, Fault> {
        let response = self.read(from, revision)?;
        if response.is_unreadable {
            return Ok(PageRead::Unreadable(State::of(&response)));
        }
        let keys = response.keys.into_iter().map(key_from_wire);
        Ok(PageRead::Found(Page::new(keys.collect(), response.next)))
    }

    pub(super) fn state(&self) -> Result<State, Fault> {
        // For a future revision, core returns no keys but still reports its state.
        let response = self.read(Bytes::new(), i64::MAX)?;
        Ok(State::of(&response))
    }

    fn read(&self, from: Bytes, revision: i64) -> Result<pb::UndoReadResponse, Fault> {
        let Scope { prefix, segment } = self.scope.clone();
        let request = pb::UndoReadRequest { prefix, from, revision, segment };
        self.call(async |mut client| client.read(request).await)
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

    /// Asks core to write one batch of the undo.
    pub(super) fn write(
        &self,
        request: pb::UndoWriteRequest,
    ) -> Result<pb::UndoWriteResponse, Fault> {
        self.call(async |mut client| client.write(request).await)
    }

    fn call<T>(
        &self,
        send: impl AsyncFnOnce(UndoClient<Channel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Fault> {
        // A page contains whole values, however large, so the size of a response is not limited.
        let client = |channel| UndoClient::new(channel).max_decoding_message_size(usize::MAX);
        admin_call::call_service(self.socket, CALL_TIMEOUT, |channel| send(client(channel)))
            .map_err(|error| Fault::unavailable(error.into_message(self.socket)))
    }
}

fn key_from_wire(key: pb::UndoKey) -> Key {
    let pb::UndoKey { key, value, create_revision, mod_revision, has_lease } = key;
    Key { key, value, create: create_revision, modified: mod_revision, has_lease }
}
