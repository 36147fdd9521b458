//! The etcd versions that this member reports. Clients use them to decide which parts of the API
//! are available.

/// The release whose API is served.
pub const SERVER: &str = metastore_messages::ETCD_VERSION;
/// Major and minor version of the cluster.
pub const CLUSTER: &str = "3.7";
/// The storage format that etcd would have.
pub const STORAGE: &str = "3.7.0";

/// Whether `text` has the form of a version: `3.6`, or a semantic version such as `3.6.0-rc.1`.
pub fn is_well_formed(text: &str) -> bool {
    let (numbers, labels) = text.split_once(['-', '+']).unwrap_or((text, ""));
    let is_label = |byte: u8| byte.is_ascii_alphanumeric() || b".-+".contains(&byte);
    // The patch number may be omitted only if there is no pre-release or build label.
    let fewest = if numbers == text { 2 } else { 3 };
    (fewest..=3).contains(&numbers.split('.').count())
        && numbers.split('.').all(|number| number.parse::<i64>().is_ok())
        && labels.bytes().all(is_label)
}
