//! Finds settings that are valid but probably unintended, such as a data directory with stray
//! quotes. Such a mistake can point core at the wrong directory. It is a warning for a member that
//! has data, and `stores.rs` turns it into an error if core would create an empty store.

use crate::effective::{Effective, ValueSource};
use crate::file::syntax;
use crate::finding::Finding;
use crate::settings::Settings;
use crate::table::unknown::UNREAD;
use crate::table::{DATA_DIR, PREFIX};
use crate::variable::Variable;

const NAME: &str = "METASTORE_NAME";

/// Returns a finding for an `ETCD_` variable that may say where the data is. The caller passes only
/// variables that are not read, as in a pod of the Helm chart.
pub(crate) fn of_unread(name: &str, has_data_dir: bool) -> Option<Finding> {
    let remedy = match name {
        "ETCD_DATA_DIR" if !has_data_dir => format!("set {DATA_DIR}"),
        "ETCD_CONFIG_FILE" => "write its settings as values of the chart, and remove it".to_owned(),
        _ => return None,
    };
    Some(Finding::of_name(name, UNREAD, remedy))
}

/// Returns a finding for an environment variable that would be one of ours if it were written in
/// capitals with underscores, such as `metastore-data-dir`.
pub(crate) fn of_spelling(name: &str) -> Option<Finding> {
    let ours = Variable::find(&name.to_ascii_uppercase().replace(['-', '.'], "_"))?;
    // A name with the right prefix is either read, or reported as an unknown variable.
    if name.starts_with(PREFIX) {
        return None;
    }
    let reason = "it is not read: names have capital letters and underscores";
    Some(Finding::of_name(name, reason, format!("set {}", ours.name)))
}

/// Checks the values that identify the store: the data directory and the names of the members.
/// Almost any text is valid in them, so no parser would catch a mistake. Names are
/// reported here only for invisible characters; [`of_name`] reports other suspicious names.
pub(crate) fn of_values(settings: &Settings) -> Vec<Finding> {
    let member = &settings.member;
    let mut found = Vec::new();
    if let Some(finding) = check_value(settings, DATA_DIR) {
        found.push(finding);
    }
    if member.name.contains(is_invisible)
        && let Some(finding) = check_value(settings, NAME)
    {
        found.push(finding);
    }
    let mut others = member.cluster.iter().filter(|it| it.name != member.name);
    if others.any(|it| it.name.contains(is_invisible)) {
        let reason = "a name has a control character, or an invisible one";
        found.push(settings.finding("METASTORE_INITIAL_CLUSTER", reason, "remove that character"));
    }
    found
}

/// Returns a warning if the member's name is suspicious. As in etcd, the name is still used
/// literally.
pub(crate) fn of_name(settings: &Settings) -> Option<Finding> {
    // `of_values` already reports a name with an invisible character.
    if settings.member.name.contains(is_invisible) {
        return None;
    }
    check_value(settings, NAME)
}

/// Returns a warning if the cluster token is suspicious. The token is still used literally.
pub(crate) fn of_token(settings: &Settings) -> Option<Finding> {
    check_value(settings, "METASTORE_INITIAL_CLUSTER_TOKEN")
}

fn check_value(settings: &Settings, name: &str) -> Option<Finding> {
    let value = settings.effective.iter().find(|it| it.variable.name == name)?;
    // etcd's default directory is `NAME.etcd`, so checking it would repeat a finding about the
    // name.
    if value.source == ValueSource::EtcdDefault {
        return None;
    }
    let (reason, remedy) = suspicion(value)?;
    Some(settings.finding(name, reason, remedy))
}

/// The reason and the remedy, if the value is suspicious.
fn suspicion(value: &Effective) -> Option<(&'static str, &'static str)> {
    let text = value.text();
    let is_path = value.variable.name == DATA_DIR;
    // `docker run --env-file` and systemd pass quotes, comments and `$VARIABLE` on literally. The
    // parser of the settings file would have removed or refused them.
    let has_shell_syntax = text.starts_with(['"', '\''])
        || syntax::has_expansion(text)
        || syntax::without_comment(text) != text;
    if text.contains(is_invisible) {
        Some(("it has a control character, or an invisible one", "remove that character"))
    } else if is_path && text.starts_with(['~', '$', '%']) {
        Some(("nothing is expanded here", "write the whole path, or ./ before such a name"))
    } else if is_path && text.contains("://") {
        Some(("it is a URL", "write the path of a directory"))
    } else if value.source == ValueSource::Process && has_shell_syntax {
        Some((
            "it has quotes, a comment or a variable, and they count as a part of the value",
            "write the value alone; if they belong to it, write it in quotes in METASTORE_ENV_FILE",
        ))
    } else {
        None
    }
}

/// Whether this is a control character, or a Unicode character that has no width, changes the
/// direction of the text, or breaks the line.
pub(crate) fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(letter, '\u{2060}'..='\u{2069}' | '\u{feff}')
}
