//! Copies etcd's settings into the settings file of metastore's own systemd units. If metastore
//! could not read the certificates and keys that those settings name, it copies these files too.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use metastore_messages::words::counted;
use metastore_settings::{Effective, ValueSource, quoted_value};

use crate::failure::{OnPath, Result, fail};
use crate::host::programs::{self, output_of};
use crate::host::{SETTINGS_FILE, Service, files};
use crate::output::say;

/// The directory for copies of certificates and keys.
const COPIES_DIR: &str = "/etc/metastore";
const CLUSTER_STATE: &str = "METASTORE_INITIAL_CLUSTER_STATE";
const AUTH_TOKEN: &str = "METASTORE_AUTH_TOKEN";
/// The settings that are never copied, without their prefix `METASTORE_`.
const LEFT_OUT: [&str; 5] =
    ["DATA_DIR", "ENV_FILE", "CONFIG_FILE", "ADMIN_SOCKET", "FORCE_NEW_CLUSTER"];
/// Directories whose files metastore cannot rely on. A purge of Debian's etcd package deletes the
/// first, and the sandbox of metastore's units hides the others.
const UNAVAILABLE: [&str; 5] = ["/var/lib/etcd", "/home", "/root", "/tmp", "/var/tmp"];

/// The values of settings, by the name of their variable.
type Values = BTreeMap<&'static str, String>;

/// Returns the settings that were given explicitly, or that take etcd's default instead of
/// metastore's.
fn chosen_values(service: &Service) -> Values {
    let is_chosen = |setting: &&Effective| {
        setting.source.is_given() || setting.source == ValueSource::EtcdDefault
    };
    let settings = service.settings.effective.iter().filter(is_chosen);
    settings.map(|setting| (setting.variable.name, setting.text().to_owned())).collect()
}

/// Returns those settings of etcd that also apply to metastore.
fn transferable_values(etcd: &Service) -> Values {
    let mut values = chosen_values(etcd);
    // With this value, metastore never starts a new cluster with an empty store.
    values.insert(CLUSTER_STATE, "existing".to_owned());
    values.retain(|name, _value| {
        let short = name.trim_start_matches("METASTORE_");
        // The `DEFAULT_` variables belong to the image or the unit that sets them.
        !LEFT_OUT.contains(&short) && !short.starts_with("DEFAULT_")
    });
    values
}

/// Removes from `of_etcd` the settings that metastore already has, and reports those whose values
/// differ.
fn remove_existing(of_etcd: &mut Values, of_metastore: &Values) {
    for (name, existing) in of_metastore {
        let Some(etcds_value) = of_etcd.remove(name) else { continue };
        let names_copied_file = existing.contains(COPIES_DIR);
        let is_as_expected = *existing == etcds_value || names_copied_file;
        if !is_as_expected {
            say(&format!("{name} remains as it is in {SETTINGS_FILE}, although etcd's differs."));
        }
    }
}

/// Appends etcd's settings to metastore's settings file. A value that is already in the file is
/// kept. The exception is `of_cluster`: these values were read from the running cluster, and
/// override both etcd's settings and the file.
pub(super) fn copy(etcd: &Service, metastore: &Service, of_cluster: Values) -> Result<()> {
    let of_metastore = chosen_values(metastore);
    let mut of_etcd = transferable_values(etcd);
    of_etcd.retain(|name, _value| !of_cluster.contains_key(name));
    remove_existing(&mut of_etcd, &of_metastore);
    let overrides =
        of_cluster.into_iter().filter(|(name, value)| of_metastore.get(name) != Some(value));
    let mut added: Values = of_etcd.into_iter().chain(overrides).collect();

    if let Some((name, _value)) = added.iter().find(|(_name, value)| value.contains(['\r', '\n'])) {
        fail!("cannot copy {name}, because it has a line break; add it to {SETTINGS_FILE}");
    }
    if added.is_empty() {
        return Ok(());
    }
    copy_files(etcd, &mut added)?;
    let old = fs::read_to_string(SETTINGS_FILE).on("read", SETTINGS_FILE)?;
    files::write(Path::new(SETTINGS_FILE), &with_values(&old, &added), 0o640)?;
    say(&format!("Added {} to {SETTINGS_FILE}.", counted(added.len(), "setting", "settings")));
    Ok(())
}

/// Returns the text `old` with the `added` settings appended. Earlier lines for the same variables
/// are commented out.
fn with_values(old: &str, added: &Values) -> String {
    let is_replaced = |line: &str| {
        let line = line.trim_start().trim_start_matches("export ");
        line.split_once('=').is_some_and(|(name, _value)| added.contains_key(name.trim()))
    };
    let mut text = String::new();
    for line in old.lines() {
        if is_replaced(line) {
            text.push('#');
        }
        text.push_str(line);
        text.push('\n');
    }
    text.push_str("\n# From etcd.service.\n");
    text.extend(added.iter().map(|(name, value)| format!("{name}={}\n", quoted_value(value))));
    text
}

/// A file that a setting names.
struct NamedFile {
    path: String,
    /// The file name for its copy in [`COPIES_DIR`].
    copy_name: String,
    /// The option that names the file, if the setting's value is a list of `option=value` pairs.
    /// With `None`, the whole value is the path.
    option: Option<String>,
}

/// Returns the files that the setting `name` names in its `value`.
fn files_of(name: &str, value: &str) -> Vec<NamedFile> {
    if name == AUTH_TOKEN {
        let options = value.split(',').filter_map(|option| option.split_once('='));
        let keys = options.filter(|(option, _path)| ["pub-key", "priv-key"].contains(option));
        return keys
            .map(|(option, path)| NamedFile {
                path: path.to_owned(),
                copy_name: format!("jwt-{option}"),
                option: Some(option.to_owned()),
            })
            .collect();
    }
    if !name.ends_with("_FILE") {
        return Vec::new();
    }
    let copy_name = name.trim_start_matches("METASTORE_").to_lowercase().replace('_', "-");
    vec![NamedFile { path: value.to_owned(), copy_name, option: None }]
}

/// Whether metastore can use `path` as it is: the path is absolute, is outside etcd's data
/// directory and [`UNAVAILABLE`], and is readable by the user `metastore`.
fn stays_readable(etcd: &Service, path: &str) -> bool {
    let Ok(real) = Path::new(path).canonicalize() else { return false };
    let is_unavailable = |path: &Path| {
        path.starts_with(&etcd.data) || UNAVAILABLE.iter().any(|parent| path.starts_with(parent))
    };
    path.starts_with('/')
        && !is_unavailable(Path::new(path))
        && !is_unavailable(&real)
        && output_of("runuser", &["-u", "metastore", "--", "test", "-r", path]).is_ok()
}

/// If metastore cannot use one of the files that `added` names, copies all of them to
/// [`COPIES_DIR`], and changes the values to name the copies. If only some were copied, a renewal
/// of the originals could leave a certificate with a key that does not match.
fn copy_files(etcd: &Service, added: &mut Values) -> Result<()> {
    let named: Vec<_> = added.iter().flat_map(|(name, value)| files_of(name, value)).collect();
    let missing = named.iter().find(|file| !etcd.absolute(&file.path).is_file());
    if let Some(NamedFile { path, .. }) = missing {
        fail!("{} names {path}, which is missing", etcd.label);
    }
    if named.iter().all(|file| stays_readable(etcd, &file.path)) {
        return Ok(());
    }
    output_of("install", &["-d", "-m", "750", "-g", "metastore", COPIES_DIR])?;
    for (name, value) in added {
        for NamedFile { path, copy_name, option } in files_of(name, value) {
            let target = format!("{COPIES_DIR}/{copy_name}");
            let options = ["--backup=numbered", "-m", "640", "-g", "metastore"];
            programs::output(
                programs::command("install", &options)?.arg(etcd.absolute(&path)).arg(&target),
            )?;
            say(&format!("Copied {path} to {target}. Renew that file from now on."));
            *value = match option {
                Some(option) => {
                    value.replace(&format!("{option}={path}"), &format!("{option}={target}"))
                }
                None => target,
            };
        }
    }
    files::sync_volume(Path::new(COPIES_DIR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_value_replaces_the_line_of_its_variable_and_no_other() {
        let old = "# A comment\nexport METASTORE_NAME=old\nMETASTORE_NAMES=kept";
        let added = Values::from([("METASTORE_NAME", "new".to_owned())]);
        let expected = "# A comment\n#export METASTORE_NAME=old\nMETASTORE_NAMES=kept\n\n\
                        # From etcd.service.\nMETASTORE_NAME='new'\n";
        assert_eq!(with_values(old, &added), expected);
    }
}
