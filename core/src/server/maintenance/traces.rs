//! The thread `traces`. It builds spans from finished calls, and sends them to the OpenTelemetry
//! collector.

use std::sync::Arc;

use metastore_domain::Fault;
use rustix::process::setpriority_process;

use crate::api::Context;
use crate::api::telemetry::traces::Exporter;
use crate::server::threads::spawn_serving;

/// The nice value of the thread: under load it gets a tenth of the CPU time of a serving thread.
const NICE: i32 = 10;

pub(crate) fn start(context: &Arc<Context>, exporter: Exporter) -> Result<(), Fault> {
    let context = Arc::clone(context);
    spawn_serving("traces".to_owned(), 1, move |runtime| {
        // On Linux this affects only the calling thread. On failure the priority stays as it is.
        let _same_priority = setpriority_process(None, NICE);
        runtime.block_on(exporter.run(&context.telemetry.traces));
    })
}
