//! The defaults that depend on how a program was started: etcd's, and those of an image or a unit.

use crate::effective::{Effective, Known, ValueSource, Way};
use crate::table::{DATA_DIR, Field, Fields};
use crate::value::parse;
use crate::variable::Variable;

const LISTEN: &str = "METASTORE_LISTEN_CLIENT_URLS";
const CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
/// etcd's default for the list of members. It stands for this member alone, whatever its name.
const ALONE: &str = "default=http://localhost:2380";

/// etcd's defaults that differ from ours, and do not depend on other settings.
const OF_ETCD: [(&str, &str); 3] = [
    ("METASTORE_LOG_FORMAT", "json"),
    ("METASTORE_INITIAL_CLUSTER_TOKEN", "etcd-cluster"),
    ("METASTORE_DISTRIBUTED_TRACING_SERVICE_NAME", "etcd"),
];

/// `given` has the texts of `known`.
pub(crate) fn add(known: &mut Known, given: &Fields, way: Way) {
    let text = |field: &Field| field.is_given().then(|| field.text().to_owned());
    if let Some(path) = text(&given.default_data_dir) {
        set(known, DATA_DIR, path, ValueSource::Installation);
    }
    // A command line for etcd without listen URLs means localhost, also in the host's network.
    let may_widen = matches!(way, Way::Own | Way::Variables);
    if may_widen && let Some(urls) = text(&given.default_listen_client_urls) {
        set(known, LISTEN, urls, ValueSource::Installation);
    }
    if known.get(CLUSTER).is_some_and(|it| it.written.is_some() && it.text() == ALONE) {
        known.remove(CLUSTER);
    }
    if way == Way::Own {
        return;
    }

    set(known, DATA_DIR, data_dir(known), ValueSource::EtcdDefault);
    for (name, text) in OF_ETCD {
        set(known, name, text.to_owned(), ValueSource::EtcdDefault);
    }
    let retention = &given.auto_compaction_retention;
    let is_zero = parse::retained_time(retention.text()).is_ok_and(|time| time.is_zero());
    let wants_compaction = (retention.is_given() && !is_zero)
        || given.keep_revisions.is_given()
        || given.keep_duration.is_given();
    if !wants_compaction {
        set(known, "METASTORE_AUTO_COMPACT", "false".to_owned(), ValueSource::EtcdDefault);
    }
}

/// etcd's default data directory.
pub(crate) fn data_dir(known: &Known) -> String {
    format!("{}.etcd", known.get("METASTORE_NAME").map_or("default", Effective::text))
}

/// Sets a variable that is not set yet.
fn set(known: &mut Known, name: &str, text: String, source: ValueSource) {
    if let Some(row) = Variable::find(name) {
        known.entry(row.name).or_insert_with(|| Effective::new(row, text, source));
    }
}
