//! Records refused and finished calls, and builds the metrics and the reports that they include.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::rejection::AuthError;
use metastore_messages::admin::{PrefixQuota, Standby, UsageReport};
use metastore_messages::rpcs::Kind;
use tonic::Code;

use super::context::{Context, ReplicaHandles};
use crate::api::auth::audit::Actor;
use crate::api::telemetry::record::CallRecord;
use crate::api::{standby_metrics, status, usage};

impl Context {
    /// Logs and counts a refusal for a caller's identity or rights. Returns the error to send.
    pub fn refuse(&self, actor: Actor, error: AuthError) -> AuthError {
        let error = self.auth.explain(error);
        let reason = match error {
            AuthError::UserEmpty => "no_user",
            AuthError::InvalidToken | AuthError::OldRevision => "invalid_token",
            AuthError::LoginFailed | AuthError::NoPassword => "login_failed",
            _ => "permission_denied",
        };
        self.telemetry.metrics.auth_refusals.with_label_values(&[reason]).inc();
        self.telemetry.refusals.note(actor, status::auth(error).text);
        error
    }

    /// Records a finished call in the log of slow calls, the metrics and the traces. Open-ended
    /// calls such as watches are not recorded here.
    pub(crate) fn record_call_end(&self, record: &Arc<CallRecord>, code: Code) {
        let took = Duration::from_micros(record.processing_us().into());
        let rpc = record.rpc.definition;
        let is_slow =
            rpc.kind == Kind::Unary && took > self.settings().warnings.unary_request_duration;
        if is_slow {
            record.note_late_members(&self.replica.status);
            self.telemetry.slow.record(record, code);
        }
        self.measured.note_call(rpc, code, took);
        self.telemetry.metrics.record_stages(record);
        self.telemetry.traces.ended(record, code, is_slow);
    }

    /// All metrics in the Prometheus text format.
    pub fn metrics_text(&self) -> String {
        let ReplicaHandles { status, leases, quota, .. } = &self.replica;
        self.telemetry.metrics.memory.update(&self.admission.memory);
        let rates = &self.admission.rates;
        let dropped = (self.hooks.dropped_log_lines)();
        let mut text =
            self.telemetry.metrics.render(status, leases, rates, quota.physical_bytes(), dropped);
        // Errors are ignored below, because only an invalid metric name in the code could cause
        // one.
        if let Some(report) = self.public_usage() {
            text += &usage::metrics_text(&report).unwrap_or_default();
        }
        text += &usage::quotas::metrics_text(&self.public_quotas()).unwrap_or_default();
        if let Some(report) = self.standby_report() {
            text += &standby_metrics::metrics_text(&report).unwrap_or_default();
        }
        text
    }

    /// The status of the standby, or `None` if this cluster is a primary.
    pub(crate) fn standby_report(&self) -> Option<Standby> {
        self.following.report(&self.replica.status, self.settings().follow.forward)
    }

    /// The usage by key prefix, reduced to the prefixes that an unauthenticated caller may see.
    /// `None` unless the usage is measured periodically.
    pub(crate) fn public_usage(&self) -> Option<UsageReport> {
        self.usage.public_report(self.public_depth()?)
    }

    /// The quotas, without the prefixes that an unauthenticated caller may not see.
    pub(crate) fn public_quotas(&self) -> Vec<PrefixQuota> {
        usage::quotas::report(&self.replica.status, &self.settings().quotas, self.allowed_depth())
    }

    /// [`Self::allowed_depth`], or `None` unless the usage is measured periodically.
    pub(crate) fn public_depth(&self) -> Option<u32> {
        (!self.settings().usage.interval.is_zero()).then(|| self.allowed_depth())
    }

    /// The levels of prefixes that a caller without a user may see.
    fn allowed_depth(&self) -> u32 {
        let status = &self.replica.status;
        let settings = self.settings();
        // Until this member has caught up, assume that auth is on: it may have been enabled while
        // the member was down.
        let requires_users = status.auth().is_enabled() || !status.state().has_caught_up;
        settings.usage.public_depth(&settings.tls.client, requires_users)
    }
}
