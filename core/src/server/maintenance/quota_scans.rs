//! Measures how much space the prefix of a new quota uses. The quota is not enforced until then.
//! The thread `usage` runs these scans before all others (`usage.rs`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_domain::Fault;

use crate::api::Context;
use crate::api::usage::Signals;
use crate::replica::PrefixUsage;
use crate::store::Store;
use crate::store::read::usage::scan_prefix;

/// The pause after a failed scan for a quota.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Measures the prefixes of new quotas. A scan works for half of the time, and no write waits for
/// it.
#[derive(Debug, Default)]
pub(super) struct QuotaScans {
    failed_at: Option<Instant>,
}

impl QuotaScans {
    /// Scans each prefix that is not measured yet. As in a scan for the usage, damage does not
    /// stop the member.
    pub(super) fn measure_new_quotas(&mut self, context: &Context, store: &Store) {
        if self.failed_at.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let lists = Arc::clone(&context.replica.status.quotas.lists());
        let quotas = lists.all().map(|listed| listed.quota);
        let unmeasured = quotas.filter(|quota| quota.usage.used().is_none());
        for quota in unmeasured {
            let prefix = quota.name.as_str();
            let began = Instant::now();
            match scan_quota(context, store, &quota.usage) {
                Ok(QuotaScanEnd::Measured) => {
                    let took_ms = began.elapsed().as_millis() as u64;
                    tracing::info!(prefix, took_ms, "the prefix of a quota is measured");
                }
                Ok(QuotaScanEnd::Abandoned) => return,
                Err(error) => {
                    self.failed_at = Some(Instant::now());
                    tracing::warn!(prefix, %error, "cannot measure a prefix; its quota is not enforced");
                }
            }
        }
    }
}

enum QuotaScanEnd {
    Measured,
    /// Core is stopping, or the quota was removed during the scan.
    Abandoned,
}

/// Measures the prefix of one quota, and stores the result in `usage`.
fn scan_quota(
    context: &Context,
    store: &Store,
    usage: &Arc<PrefixUsage>,
) -> Result<QuotaScanEnd, Fault> {
    let quotas = &context.replica.status.quotas;
    let quota_exists = || quotas.lists().all().any(|it| Arc::ptr_eq(&it.quota.usage, usage));
    let mut signals = Signals::default();
    let mut began = Instant::now();
    // Pauses for as long as the last slice took, and returns whether the scan should continue.
    let mut pause_and_check = || {
        signals = context.usage.wait(signals, began.elapsed());
        began = Instant::now();
        !signals.is_stopped && quota_exists()
    };
    // No slice has been read yet, so this only checks whether the scan is still needed.
    if !pause_and_check() {
        return Ok(QuotaScanEnd::Abandoned);
    }
    let snapshot = quotas.begin_scan(usage, || store.engine().snapshot());
    let Some(scanned) = scan_prefix(snapshot.as_ref(), &usage.prefix, &mut pause_and_check)? else {
        return Ok(QuotaScanEnd::Abandoned);
    };
    usage.end_scan(scanned);
    Ok(QuotaScanEnd::Measured)
}
