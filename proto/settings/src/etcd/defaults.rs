//! Adds the defaults that depend on how a program was started. A container image or a systemd unit
//! can set defaults with `METASTORE_DEFAULT_` variables. After those, etcd's defaults apply if the
//! program was configured with etcd's flags, variables or YAML file.

use crate::effective::{ConfigStyle, Effective, EffectiveValues, ValueSource};
use crate::table::{DATA_DIR, Field, Fields};
use crate::value::parse;
use crate::variable::Variable;

const LISTEN: &str = "METASTORE_LISTEN_CLIENT_URLS";
const CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
/// etcd's default for the list of members. It stands for this member alone, whatever its name.
const ETCD_DEFAULT_CLUSTER: &str = "default=http://localhost:2380";

/// etcd's defaults that differ from ours, and do not depend on other settings.
const ETCD_DEFAULTS: [(&str, &str); 3] = [
    ("METASTORE_LOG_FORMAT", "json"),
    ("METASTORE_INITIAL_CLUSTER_TOKEN", "etcd-cluster"),
    ("METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME", "etcd"),
];

/// Adds the defaults for the variables that are missing from `known`. `given` is a typed view of
/// `known` as it was before this call.
pub(crate) fn add(known: &mut EffectiveValues, given: &Fields, config_style: ConfigStyle) {
    add_installation_defaults(known, given, config_style);
    remove_etcd_default_cluster(known);
    if config_style != ConfigStyle::Own {
        add_etcd_defaults(known, given);
    }
}

/// Adds the defaults from the `METASTORE_DEFAULT_` variables.
fn add_installation_defaults(
    known: &mut EffectiveValues,
    given: &Fields,
    config_style: ConfigStyle,
) {
    let text = |field: &Field| field.is_given().then(|| field.text().to_owned());
    if let Some(path) = text(&given.default_data_dir) {
        set_if_absent(known, DATA_DIR, path, ValueSource::Installation);
    }
    // An image's default listen URLs do not apply with flags or a YAML file. There, as in etcd,
    // omitting the URLs means localhost, even if the container uses the host's network.
    let uses_installation_urls = !matches!(config_style, ConfigStyle::Flags | ConfigStyle::Yaml);
    if uses_installation_urls && let Some(urls) = text(&given.default_listen_client_urls) {
        set_if_absent(known, LISTEN, urls, ValueSource::Installation);
    }
}

/// Treats etcd's default list of members as no list at all, if it was given as a flag, a variable
/// or a YAML key of etcd.
fn remove_etcd_default_cluster(known: &mut EffectiveValues) {
    let Some(cluster) = known.get(CLUSTER) else { return };
    let has_etcd_spelling = cluster.written.is_some();
    if has_etcd_spelling && cluster.text() == ETCD_DEFAULT_CLUSTER {
        known.remove(CLUSTER);
    }
}

fn add_etcd_defaults(known: &mut EffectiveValues, given: &Fields) {
    set_if_absent(known, DATA_DIR, data_dir(known), ValueSource::EtcdDefault);
    for (name, text) in ETCD_DEFAULTS {
        set_if_absent(known, name, text.to_owned(), ValueSource::EtcdDefault);
    }
    // etcd does not compact unless it is asked to.
    let retention = &given.auto_compaction_retention;
    let is_zero = parse::retained_time(retention.text()).is_ok_and(|time| time.is_zero());
    let wants_compaction = (retention.is_given() && !is_zero)
        || given.keep_revisions.is_given()
        || given.keep_duration.is_given();
    if !wants_compaction {
        set_if_absent(
            known,
            "METASTORE_AUTO_COMPACT",
            "false".to_owned(),
            ValueSource::EtcdDefault,
        );
    }
}

/// etcd's default data directory.
pub(crate) fn data_dir(known: &EffectiveValues) -> String {
    format!("{}.etcd", known.get("METASTORE_NAME").map_or("default", Effective::text))
}

/// Sets a variable that is not set yet. `name` must be in the table of variables.
fn set_if_absent(known: &mut EffectiveValues, name: &str, text: String, source: ValueSource) {
    if let Some(variable) = Variable::find(name) {
        known.entry(variable.name).or_insert_with(|| Effective::new(variable, text, source));
    }
}
