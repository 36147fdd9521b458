//! Measures the prefixes of new quotas, on the thread `usage`. A scan works for half of the time,
//! and no write waits for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use metastore_domain::Fault;

use crate::api::Context;
use crate::api::usage::Pending;
use crate::replica::{Sum, scan_prefix};
use crate::store::Store;

const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct QuotaScans {
    failed: Option<Instant>,
}

impl QuotaScans {
    /// Scans each prefix that is not measured yet. As in a scan for the usage, damage does not
    /// stop the member.
    pub(super) fn measure(&mut self, context: &Context, store: &Store) {
        if self.failed.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let lists = Arc::clone(&context.replica.status.quotas.lists());
        for (_, quota) in lists.all().filter(|(_, quota)| quota.sum.used().is_none()) {
            let (prefix, began) = (quota.name.as_str(), Instant::now());
            match scan(context, store, &quota.sum) {
                Ok(true) => {
                    let took_ms = began.elapsed().as_millis() as u64;
                    tracing::info!(prefix, took_ms, "the prefix of a quota is measured");
                }
                Ok(false) => return,
                Err(error) => {
                    self.failed = Some(Instant::now());
                    tracing::warn!(prefix, %error, "cannot measure a prefix; its quota is not enforced");
                }
            }
        }
    }
}

/// Returns `false` if core stops, or if the quota was removed meanwhile.
fn scan(context: &Context, store: &Store, sum: &Arc<Sum>) -> Result<bool, Fault> {
    let quotas = &context.replica.status.quotas;
    let is_wanted = || quotas.lists().all().any(|(_, quota)| Arc::ptr_eq(&quota.sum, sum));
    let (mut pending, mut began) = (Pending::default(), Instant::now());
    let mut goes_on = || {
        pending = context.usage.wait(pending, began.elapsed());
        began = Instant::now();
        !pending.is_stopped && is_wanted()
    };
    if !goes_on() {
        return Ok(false);
    }
    let snapshot = quotas.begin_scan(sum, || store.engine().snapshot());
    let scanned = scan_prefix(snapshot.as_ref(), &sum.prefix, &mut goes_on)?;
    Ok(scanned.map(|scanned| sum.end_scan(scanned)).is_some())
}
