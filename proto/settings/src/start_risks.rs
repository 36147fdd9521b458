//! Fills in [`Suspects`]: the signs that a start would use the wrong data directory, and the
//! mistakes that prevent a member's first start. Whether they are errors depends on the disk, which
//! is not read here. `check/stores.rs` compares them with the disk before core starts.

use std::path::PathBuf;

use crate::check::invalid::InvalidVariables;
use crate::check::{first_start, suspects};
use crate::effective::{Effective, EffectiveValues, ValueSource};
use crate::etcd::defaults;
use crate::finding::{Finding, Warning};
use crate::given::Given;
use crate::settings::{Settings, Suspects};
use crate::table::{CONFIG_FILE, DATA_DIR, DEFAULT_DATA_DIR, Fields};
use crate::variable::Variable;

/// Sets `settings.suspects`, and returns the warnings that are reported whatever the disk contains.
pub(crate) fn record(
    settings: &mut Settings,
    given: &mut Given,
    known: &EffectiveValues,
    fields: &Fields,
    invalid: &InvalidVariables,
) -> Vec<Warning> {
    settings.suspects = Suspects {
        findings: take_suspicious_findings(given, settings, invalid),
        is_data_dir_setting_invalid: given.settings_file.reported_invalid.contains(&DATA_DIR),
        other_data_dir: other_data_dir(given, known),
        ..Suspects::default()
    };
    let mut warnings = settings.suspects.findings.clone();

    let discovery_findings = std::mem::take(&mut given.findings.of_discovery);
    warnings.extend(record_first_start(settings, fields, discovery_findings, invalid));

    let name_finding = suspects::of_name(settings).filter(|it| !invalid.contains(&it.variable));
    let token_finding = suspects::of_token(settings).filter(|it| !invalid.contains(&it.variable));
    // etcd's default directory is `NAME.etcd`, so a mistake in the name changes the directory.
    if settings.is_etcd_default(DATA_DIR) {
        settings.suspects.of_name.clone_from(&name_finding);
    }
    warnings.extend(name_finding);
    warnings.extend(token_finding);
    warnings
}

/// Records the findings that stop only a first start, and returns them as warnings.
/// `discovery_findings` are about etcd's discovery service, which core does not support. They are
/// always warnings, and also stop a first start if no other setting lists the members.
fn record_first_start(
    settings: &mut Settings,
    fields: &Fields,
    discovery_findings: Vec<Finding>,
    invalid: &InvalidVariables,
) -> Vec<Warning> {
    // The checks of a first start depend on these two variables.
    if invalid.contains(fields.name.variable.name)
        || invalid.contains(fields.initial_advertise_peer_urls.variable.name)
    {
        return discovery_findings;
    }

    let mut warnings = Vec::new();
    let are_members_listed = fields.initial_cluster.is_given() || fields.discovery_srv.is_given();
    let obstacles = if are_members_listed {
        warnings.extend(discovery_findings);
        first_start::findings(fields, settings, Vec::new())
    } else {
        first_start::findings(fields, settings, discovery_findings)
    };
    warnings.extend(obstacles.all.iter().cloned());
    settings.suspects.of_first_start = obstacles.all;
    settings.suspects.of_restored = obstacles.of_restored;
    warnings
}

/// Returns the findings that become errors if core would create an empty store.
fn take_suspicious_findings(
    given: &mut Given,
    settings: &Settings,
    invalid: &InvalidVariables,
) -> Vec<Finding> {
    let mut findings = std::mem::take(&mut given.suspicious);
    findings.extend(suspects::of_values(settings));

    // A file that seems to have lost its data directory matters only if nothing else sets one.
    let source = effective_data_dir(settings).map_or(ValueSource::Default, |it| it.source);
    let is_data_dir_set = source.is_given() || source == ValueSource::Installation;
    if !is_data_dir_set {
        findings.extend(given.settings_file.lacks_data_dir.take());
    }
    findings.retain(|finding| !invalid.affects(finding));
    findings
}

/// Returns the directory in which the store would be if the data directory has changed by accident.
/// That happens when a setting that selects a directory is added to an existing installation, or
/// when the last of etcd's settings is removed. Returns `None` if the operator has chosen the
/// directory knowingly.
fn other_data_dir(given: &Given, known: &EffectiveValues) -> Option<PathBuf> {
    let source_of = |name| known.get(name).map_or(ValueSource::Default, |it| it.source);
    match source_of(DATA_DIR) {
        // metastore's default is in effect, so the other directory is etcd's default.
        ValueSource::Default => Some(defaults::data_dir(known).into()),
        // A flag is written for this program, whereas a variable or a file may be left from etcd.
        ValueSource::Flag | ValueSource::Installation => None,
        ValueSource::ConfigFile if source_of(CONFIG_FILE) == ValueSource::Flag => None,
        _ => replaced_default(given, known).map(PathBuf::from),
    }
}

/// Returns the default directory that these settings may have replaced by accident.
fn replaced_default<'k>(given: &Given, known: &'k EffectiveValues) -> Option<&'k str> {
    // A container image or a systemd unit sets this default.
    let installation_default = known.get(DEFAULT_DATA_DIR).map(Effective::text);
    match given.source_of(DATA_DIR) {
        // A settings file that was written for another machine may lead away from the volume.
        Some(ValueSource::EnvFile) => installation_default,
        Some(_) => None,
        // One of etcd's settings or defaults selects the directory.
        None => installation_default.or(Some(own_default_data_dir())),
    }
}

fn effective_data_dir(settings: &Settings) -> Option<&Effective> {
    settings.effective.iter().find(|it| it.variable.name == DATA_DIR)
}

/// metastore's default data directory.
fn own_default_data_dir() -> &'static str {
    Variable::find(DATA_DIR).map_or("", |row| row.default)
}
