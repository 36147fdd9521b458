//! The admin service that reports how much space each key prefix uses. Unlike the public reports,
//! it includes all prefixes and key names, which is why only the admin socket serves it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use metastore_domain::usage::Query;
use metastore_messages::admin as pb;
use metastore_messages::usage::LIMIT_MAX;
use tonic::{Request, Response, Status};

use super::service::AdminService;
use crate::api::status;
use crate::api::usage::Usage;

const WAIT_MAX: Duration = Duration::from_secs(3600);

#[tonic::async_trait]
impl pb::usage_server::Usage for AdminService {
    /// With a prefix or a limit, runs a separate scan for this call. Otherwise reports the scan
    /// that all callers share.
    async fn measure(
        &self,
        request: Request<pb::MeasureRequest>,
    ) -> Result<Response<pb::MeasureResponse>, Status> {
        let usage = &self.worker()?.context.usage;
        let pb::MeasureRequest { wait_ms, prefix, limit } = request.into_inner();
        let wait = Duration::from_millis(wait_ms).min(WAIT_MAX);
        if prefix.is_empty() && limit == 0 {
            return measure_shared(usage, wait).await.map(Response::new);
        }
        let limit = if limit > 0 { limit.min(LIMIT_MAX) as usize } else { Query::default().limit };
        let report = measure_alone(usage, Query { prefix, limit }, wait).await?;
        Ok(Response::new(pb::MeasureResponse { report: Some(report), scanned_percent: None }))
    }
}

/// Requests a shared scan, waits for up to `wait`, and returns the newest complete report. If the
/// scan has not ended by then, the response also contains its progress. If `wait` is zero, no scan
/// is requested.
async fn measure_shared(usage: &Usage, wait: Duration) -> Result<pb::MeasureResponse, Status> {
    let mut scanned_percent = None;
    if !wait.is_zero() {
        match tokio::time::timeout(wait, usage.refresh()).await {
            Ok(Ok(())) => {}
            Ok(Err(reason)) => return Err(Status::data_loss(reason)),
            Err(_elapsed) => scanned_percent = Some(usage.scanned_percent.load(Ordering::Relaxed)),
        }
    }
    Ok(pb::MeasureResponse { report: usage.private_report(), scanned_percent })
}

/// Runs a scan for this caller alone. The scan is cancelled if it takes longer than `wait`. A
/// `wait` of zero is no exception, so such a call normally fails with a timeout.
async fn measure_alone(
    usage: &Usage,
    query: Query,
    wait: Duration,
) -> Result<pb::UsageReport, Status> {
    let Some(reply) = usage.queue_query(query) else {
        return Err(Status::resource_exhausted("too many scans are waiting"));
    };
    match tokio::time::timeout(wait, reply).await {
        Ok(Ok(scanned)) => scanned.map_err(|fault| Status::data_loss(fault.to_string())),
        Ok(Err(_stopped)) => Err(status::STOPPED.into()),
        Err(_elapsed) => Err(Status::deadline_exceeded("the scan has not ended")),
    }
}
