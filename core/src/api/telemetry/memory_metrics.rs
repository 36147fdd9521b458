//! The metrics of the memory budget, which bounds the memory that core holds on behalf of clients.

use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use super::register::{Register, Registered};
use crate::api::limits::{Budget, MemoryKind};

#[derive(Debug)]
pub struct MemoryMetrics {
    budget: IntGauge,
    used: IntGaugeVec,
    waiting: IntGaugeVec,
    pub stalled_resets: IntCounter,
    pub refused_connections: IntCounter,
}

impl MemoryMetrics {
    pub(super) fn new(register: &Register) -> Registered<Self> {
        Ok(Self {
            budget: register.gauge(
                "metastore_client_memory_budget_bytes",
                "Memory that all clients may make core hold.",
            )?,
            used: register.gauges(
                "metastore_client_memory_bytes",
                "Use of the memory budget for clients.",
                &["kind"],
            )?,
            waiting: register.gauges(
                "metastore_client_memory_waiting",
                "Calls that wait for memory. For events, the workers whose watches wait.",
                &["kind"],
            )?,
            stalled_resets: register.counter(
                "metastore_stalled_resets_total",
                "Streams and connections that were reset because their client did not read.",
            )?,
            refused_connections: register.counter(
                "metastore_connections_refused_total",
                "Client connections that arrived at the limit of connections.",
            )?,
        })
    }

    /// Copies the current use of the budget into the gauges.
    pub fn update(&self, budget: &Budget) {
        let signed = |number| i64::try_from(number).unwrap_or(i64::MAX);
        self.budget.set(signed(budget.total()));
        for kind in MemoryKind::ALL {
            self.used.with_label_values(&[kind.name()]).set(signed(budget.used(kind)));
            self.waiting.with_label_values(&[kind.name()]).set(signed(budget.waiting(kind)));
        }
    }
}
