//! All findings about settings and machine.

use std::time::Duration;

use metastore_settings::{
    Finding, Process, Review, Settings, Variable, Warning, misses_unit_settings,
};
use tokio::time::{Instant, sleep};

use super::core::{self, CoreState};
use super::machine::{self, Machine};

/// How long a starting core may take to answer. It takes its port before it answers.
const START: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct Report {
    pub settings: Settings,
    pub core: CoreState,
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The quota in bytes if the settings have none; `None`: the volume cannot be measured.
    pub default_quota: Option<u64>,
}

/// Looks at settings, machine and core.
pub async fn report(review: Review) -> Report {
    let settings = &review.settings;
    // The units do not use the defaults, so findings about those would mislead. For example, their
    // core has the default port.
    let machine = if misses_unit_settings(settings) {
        Machine::default()
    } else {
        machine::check(settings).await
    };
    let core = core::ask(&settings.admin.socket).await;
    combine(review, machine, core)
}

pub(super) fn combine(review: Review, machine: Machine, core: CoreState) -> Report {
    let Review { settings, errors, warnings } = review;
    // An invalid variable fell back to its default. Findings about that default would mislead.
    let is_right = |it: &Finding| !errors.iter().any(|other| other.variable == it.variable);
    let of_machine = machine.errors.into_iter().filter(|it| !core.runs() && is_right(it));
    let errors: Vec<_> = errors.iter().cloned().chain(of_machine).collect();
    // A warning becomes an error where core would create an empty store.
    let warnings = warnings
        .into_iter()
        .filter(|it| !it.is_among(&errors))
        .chain(machine.warnings.into_iter().filter(is_right));
    let warnings = warnings.chain(core.warning(&settings)).collect();
    Report { settings, core, errors, warnings, default_quota: machine.default_quota }
}

/// What the sidecar finds on the machine before it starts: warnings, or reasons not to start.
pub async fn at_start(settings: &Settings) -> Result<Vec<Warning>, Vec<Finding>> {
    let Machine { errors, warnings, .. } = machine::check(settings).await;
    if !errors.is_empty()
        && let Err(core) = wait_for_core(settings).await
    {
        return Err(errors.into_iter().chain(core.warning(settings)).collect());
    }
    Ok(warnings)
}

/// Core itself warns of the variables that it alone reads. In a pod its container may have other
/// values.
pub fn concerns_the_sidecar(warning: &Warning) -> bool {
    let variable = Variable::find(&warning.variable);
    variable.is_none_or(|variable| variable.process.concerns(Process::Sidecar))
}

/// Waits up to 3 s for core to run. If it does not, returns its last state as the error.
async fn wait_for_core(settings: &Settings) -> Result<(), CoreState> {
    let end = Instant::now() + START;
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
