//! Where older releases may have put the store. They take a value of the settings file
//! literally, with its comment, and so create directories such as `/srv/store  # on the SSD`. Pure.

use std::path::Path;

use super::syntax;
use crate::table::DATA_DIR;

/// METASTORE_DATA_DIR as older releases read this file; empty if they find none. `None`: they
/// refuse the file, and so create no store.
pub(crate) fn data_dir(content: &str) -> Option<String> {
    let mut found = "";
    for line in content.strip_prefix('\u{feff}').unwrap_or(content).lines().map(str::trim) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, text) = line.split_once('=')?;
        let name = name.trim_end();
        let text = text.trim_start();
        if name.is_empty() || name.contains(char::is_whitespace) {
            return None;
        }
        if name == DATA_DIR {
            let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
            found = ['"', '\''].into_iter().find_map(unquoted).unwrap_or(text);
        }
    }
    Some(found.trim().to_owned())
}

/// Whether the name of a directory has what belongs to the syntax of a line.
pub(crate) fn is_misread(name: &str) -> bool {
    name.starts_with(['~', '%']) || is_placeholder(name) || as_meant(name) != name
}

/// Whether the text `misread`, which is absolute or begins in the working directory, may have been
/// meant as the directory `meant`.
pub(crate) fn may_mean(misread: &str, working: &Path, meant: &Path) -> bool {
    let text = as_meant(misread);
    let names = |path: &Path| -> Vec<String> {
        path.components().map(|it| it.as_os_str().to_string_lossy().into_owned()).collect()
    };
    let mut given = names(Path::new(&text));
    let meant = names(meant);
    if let Some(first) = given.first_mut().filter(|name| name.starts_with(['~', '%'])) {
        // A home directory, or a specifier of systemd. Later in a path these are usual letters.
        *first = "$HOME".to_owned();
    }
    let Some(last) = given.iter().rposition(|name| is_placeholder(name)) else {
        return names(&working.join(&text)) == meant;
    };
    // A placeholder stands for any number of names.
    let before: Vec<_> = given.iter().take_while(|name| !is_placeholder(name)).collect();
    let start = if before.is_empty() {
        Vec::new()
    } else {
        names(&before.iter().fold(working.to_owned(), |path, name| path.join(name)))
    };
    meant.starts_with(&start) && meant.ends_with(given.get(last + 1..).unwrap_or_default())
}

fn is_placeholder(name: &str) -> bool {
    name.starts_with('<') || syntax::has_expansion(name)
}

/// The text without a comment, a second command or line, quotes and escapes.
fn as_meant(text: &str) -> String {
    let text = text.split(['\r', ';']).next().unwrap_or(text);
    let text = text.split(" METASTORE_").next().unwrap_or(text);
    syntax::without_comment(text).replace(['"', '\'', '\\', '“', '”', '‘', '’'], "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_older_releases_read_it() {
        for (content, expected) in [
            ("METASTORE_DATA_DIR=/a  # b\r\n", Some("/a  # b")),
            ("METASTORE_DATA_DIR=\"/a\" # b", Some("\"/a\" # b")),
            ("METASTORE_DATA_DIR=/b\nMETASTORE_DATA_DIR = '/a'", Some("/a")),
            ("# a\rMETASTORE_DATA_DIR=/a\r", Some("")),
            ("metastore_data_dir=/a", Some("")),
            ("export METASTORE_DATA_DIR=/a", None),
            ("; a\nMETASTORE_DATA_DIR=/a # b", None),
        ] {
            assert_eq!(data_dir(content).as_deref(), expected, "{content}");
        }
    }

    #[test]
    fn a_misread_directory_belongs_only_to_the_one_that_was_meant() {
        for (misread, meant, other) in [
            ("/srv/a  # on /dev/sdb", "/srv/a", "/srv/b"),
            ("/srv/a/ # x", "/srv/a", "/srv"),
            ("\"/srv/a\"  # x", "/srv/a", "/work/srv/a"),
            ("'a' # x", "/work/a", "/a"),
            ("~/a", "/home/me/a", "/home/me/b"),
            ("${STATE_DIRECTORY}/a", "/var/lib/a", "/var/lib"),
            ("/srv/$USER/a", "/srv/me/a", "/opt/me/a"),
            ("/srv/~old", "/srv/~old", "/srv/a"),
            ("/srv/my\\ a;", "/srv/my a", "/srv/my"),
        ] {
            let may_mean = |path| may_mean(misread, Path::new("/work"), Path::new(path));
            assert!(may_mean(meant) && !may_mean(other), "{misread}");
        }
    }
}
