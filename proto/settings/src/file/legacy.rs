//! Works out where older releases may have put the store, without any I/O.
//!
//! Those releases took a value in the settings file literally, including any comment, `~` or
//! `$VARIABLE`. For the line `METASTORE_DATA_DIR=/srv/store  # on the SSD`, they created a
//! directory whose name ends with the comment. Such a path is called *misread* here.

use std::path::Path;

use super::syntax;
use crate::table::DATA_DIR;

/// Returns METASTORE_DATA_DIR as older releases read it from this file, or an empty string if they
/// find no value. Returns `None` if they refuse the file, and therefore cannot have created a
/// store.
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

/// Whether a directory's name contains shell syntax, such as a comment, quotes or a variable.
pub(crate) fn is_misread(name: &str) -> bool {
    name.starts_with(['~', '%']) || is_placeholder(name) || without_syntax(name) != name
}

/// Whether the operator may have meant the directory `meant` when writing the path `misread`. For
/// example, `~/a` may mean `/home/me/a`. A relative `misread` starts in `working`.
pub(crate) fn may_mean(misread: &str, working: &Path, meant: &Path) -> bool {
    let text = without_syntax(misread);
    let components = |path: &Path| -> Vec<String> {
        path.components().map(|it| it.as_os_str().to_string_lossy().into_owned()).collect()
    };
    let mut given = components(Path::new(&text));
    let meant = components(meant);
    if let Some(first) = given.first_mut().filter(|name| name.starts_with(['~', '%'])) {
        // At the start of a path, these stand for a home directory or a systemd specifier, so the
        // component is replaced by an arbitrary placeholder. Elsewhere they are ordinary
        // characters.
        *first = "$HOME".to_owned();
    }
    let Some(last_placeholder) = given.iter().rposition(|name| is_placeholder(name)) else {
        return components(&working.join(&text)) == meant;
    };
    // A placeholder stands for any number of components, so only those before the first placeholder
    // and after the last one must match.
    let before: Vec<_> = given.iter().take_while(|name| !is_placeholder(name)).collect();
    let start = if before.is_empty() {
        Vec::new()
    } else {
        components(&before.iter().fold(working.to_owned(), |path, name| path.join(name)))
    };
    meant.starts_with(&start)
        && meant.ends_with(given.get(last_placeholder + 1..).unwrap_or_default())
}

/// Whether a path component stands for another text, as `<your-dir>` and `$USER` do.
fn is_placeholder(name: &str) -> bool {
    name.starts_with('<') || syntax::has_expansion(name)
}

/// Removes quotes and backslashes, and cuts off a comment, a second command, a second line, or a
/// second `METASTORE_` assignment on the same line.
fn without_syntax(text: &str) -> String {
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
