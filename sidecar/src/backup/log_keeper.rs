//! Tells core which log entries it must keep because they are not in the object store yet, and
//! whether a stopping core may go on.
//!
//! The reports have a thread of their own, so they continue while the thread `backup` waits for the
//! object store.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use metastore_backups::{Clocks, Result};
use metastore_messages::admin::{KeepLogRequest, KeepLogResponse};
use tokio::sync::watch;
use tracing::debug;

use super::context::Context;
use super::socket::SocketMember;
use super::spawn::{panic_error, spawn};
use super::state::BackupStep;

/// The pause between two reports to core of which entries to keep.
const KEEP_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct LogKeeper {
    member: Arc<SocketMember>,
    context: Arc<Context>,
    clocks: Arc<Clocks>,
    /// Whether the last entries are stored, so that a stopping core need not wait any longer.
    is_core_released: AtomicBool,
    /// Core's last response, or the default after a failed call.
    last_response: watch::Sender<KeepLogResponse>,
}

impl LogKeeper {
    /// Starts a thread that reports periodically, and that ends when the keeper is dropped.
    pub(super) fn start(
        member: Arc<SocketMember>,
        context: &Arc<Context>,
        clocks: &Arc<Clocks>,
    ) -> Result<Arc<Self>> {
        let keeper = Arc::new(Self {
            member,
            context: Arc::clone(context),
            clocks: Arc::clone(clocks),
            is_core_released: AtomicBool::new(false),
            last_response: watch::Sender::default(),
        });
        let weak = Arc::downgrade(&keeper);
        spawn("backup-keep-log", move || {
            while let Some(keeper) = weak.upgrade() {
                if catch_unwind(AssertUnwindSafe(|| keeper.send_to_core())).is_err() {
                    keeper.context.report.record::<()>(BackupStep::Log, Err(panic_error()));
                }
                drop(keeper);
                sleep(KEEP_INTERVAL);
            }
        })?;
        Ok(keeper)
    }

    pub(super) fn last_response(&self) -> KeepLogResponse {
        *self.last_response.borrow()
    }

    pub(super) fn knows_store_time(&self) -> bool {
        self.clocks.store_ms().is_some()
    }

    pub(super) fn is_core_released(&self) -> bool {
        self.is_core_released.load(Relaxed)
    }

    /// Core learns the new value from the next report.
    pub(super) fn set_core_released(&self, is_released: bool) {
        self.is_core_released.store(is_released, Relaxed);
    }

    /// Sends one report to core, and saves the response.
    pub(super) fn send_to_core(&self) {
        if !self.context.settings.stores_log() {
            return;
        }
        let response = self.member.keep_log(KeepLogRequest {
            // Core keeps the newest stored entry and all later ones.
            stored_index: self.context.keep_from.load(Relaxed),
            store_unix_ms: self.clocks.store_ms().unwrap_or_default(),
            is_done: Some(self.is_core_released()),
        });
        if let Err(error) = &response {
            debug!(%error, "the sidecar cannot tell core which entries to keep");
        }
        self.last_response.send_replace(response.unwrap_or_default());
    }
}
