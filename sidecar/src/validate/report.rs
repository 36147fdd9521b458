//! Collects the errors and warnings about the settings and the machine, for the command `validate`
//! and for the sidecar's startup.

use std::time::Duration;

use metastore_settings::{
    Finding, Process, Review, Settings, Variable, Warning, runs_without_unit_settings,
};
use tokio::time::{Instant, sleep};

use super::core::{self, CoreState};
use super::machine::{self, MachineFindings};

/// How long the sidecar waits for a starting core to answer. Core binds its ports before it
/// answers, so until then another program seems to occupy them.
const CORE_START_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Report {
    pub settings: Settings,
    pub core: CoreState,
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The quota in bytes that applies if none is set; `None` if the volume cannot be measured.
    pub default_quota: Option<u64>,
}

/// Checks the machine and asks core, and combines the results with the `review` of the settings.
pub async fn report(review: Review) -> Report {
    let settings = &review.settings;
    // If the host has a settings file for the systemd units but this process was given no settings,
    // a check of the defaults would mislead. For example, it would report the default port as
    // occupied, although the units' own core holds it.
    let machine = if runs_without_unit_settings(settings) {
        MachineFindings::default()
    } else {
        machine::check(settings).await
    };
    let core = core::ask(&settings.admin.socket).await;
    combine(review, machine, core)
}

pub(super) fn combine(review: Review, machine: MachineFindings, core: CoreState) -> Report {
    let Review { settings, errors: settings_errors, mut warnings } = review;
    // An invalid variable has fallen back to its default. Findings about that default would
    // mislead, so they are dropped.
    let has_valid_variable =
        |it: &Finding| !settings_errors.iter().any(|error| error.variable == it.variable);

    let mut errors = settings_errors.clone();
    // The machine's errors say why core cannot start, so they do not apply if it already runs.
    if !core.runs() {
        errors.extend(machine.errors.into_iter().filter(has_valid_variable));
    }

    // If core would create an empty store, the check of the machine repeats a warning about the
    // settings as an error. Only the error is kept.
    warnings.retain(|it| !it.is_among(&errors));
    warnings.extend(machine.warnings.into_iter().filter(has_valid_variable));
    warnings.extend(core.warning(&settings));
    Report { settings, core, errors, warnings, default_quota: machine.default_quota }
}

/// Checks the machine before the sidecar starts. Returns the warnings, or the errors if there are
/// any and core is not running.
pub async fn at_start(settings: &Settings) -> Result<Vec<Warning>, Vec<Finding>> {
    let MachineFindings { errors, warnings, .. } = machine::check(settings).await;
    if !errors.is_empty()
        && let Err(absent_core) = wait_for_core(settings).await
    {
        return Err(errors.into_iter().chain(absent_core.warning(settings)).collect());
    }
    Ok(warnings)
}

/// Whether the sidecar should show the warning. It omits warnings about variables that only core
/// reads, because core reports those itself, and its container may have other values.
pub fn concerns_the_sidecar(warning: &Warning) -> bool {
    let variable = Variable::find(&warning.variable);
    variable.is_none_or(|variable| variable.process.concerns(Process::Sidecar))
}

/// Waits up to 3 s for core to run. If it does not, returns its last state as the error.
async fn wait_for_core(settings: &Settings) -> Result<(), CoreState> {
    let end = Instant::now() + CORE_START_TIMEOUT;
    loop {
        let core = core::ask(&settings.admin.socket).await;
        if core.runs() {
            return Ok(());
        }
        if Instant::now() >= end {
            return Err(core);
        }
        sleep(PAUSE).await;
    }
}
