//! Explains a [`Change`] of the file `member` to the operator, and builds the shell commands that
//! resolve it.
//!
//! No command deletes data; it is moved to a new directory `left.N`. Each command fails before it
//! moves anything if core is running, or if one of the commands has already moved data there.

use std::path::{Path, PathBuf};

use super::guard::Change;
use super::names::Name;
use crate::words::shell_quoted;

impl Change {
    /// Says what has happened, and why it has not had the effect that it has on etcd.
    pub(super) fn reason(self, directory: &Path) -> String {
        let member = directory.join(Name::EtcdMember);
        let member = member.display();
        match self {
            Self::Directory => format!(
                "{member} is a directory: a script has restored data of etcd there, or etcd has \
                 run here, but core does not read etcd's files and still has its previous data"
            ),
            Self::Removed => format!(
                "{member} was removed: that deletes the data of etcd, but core keeps its data in \
                 other files and still has all of it"
            ),
            Self::Replaced => format!(
                "{member} was replaced with a copy: that restores the data of etcd, but for core \
                 this file contains no data, and core still has its previous data"
            ),
        }
    }

    /// Returns advice with three shell commands: to keep core's data, to restore other data, and to
    /// empty the member.
    pub(super) fn remedy(self, directory: &Path) -> String {
        let commands = Commands::new(self, directory);
        let if_stopped = commands.if_stopped_prefix();
        let keep = commands.keep_data();
        let restore = commands.restore_data();
        let empty = commands.move_data_aside();
        let what = match self {
            Self::Directory => "the data in that directory",
            Self::Removed | Self::Replaced => "a snapshot",
        };
        format!(
            "while core is stopped, run one of these commands: to keep core's data, \
             `{if_stopped}{keep}`; to restore {what}, `{if_stopped}{restore}`; to empty this \
             member, `{if_stopped}{empty}`; to restore a cluster, restore one member and \
             empty the others: docs/deploy/scripts.md"
        )
    }
}

/// Builds the shell commands for one data directory. The examples use the directory `/data`.
struct Commands {
    change: Change,
    /// The absolute path of the data directory.
    directory: PathBuf,
    /// The first name `left.N` that does not exist in the data directory.
    aside: String,
    /// The names of the existing files and directories with core's data, separated by spaces.
    data_names: String,
}

impl Commands {
    fn new(change: Change, directory: &Path) -> Self {
        let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let mut candidates = (1..u16::MAX).map(|number| format!("left.{number}"));
        let aside = candidates.find(|name| !exists(&directory, name)).unwrap_or_default();
        // `Incoming` is the directory in which core stages a snapshot.
        let names = Name::of_member().chain([Name::Incoming]).map(Name::as_str);
        let existing: Vec<_> = names.filter(|name| exists(&directory, name)).collect();
        Self { change, directory, aside, data_names: existing.join(" ") }
    }

    /// Makes the command that follows fail if core is running: `flock -n /data/LOCK true && `.
    fn if_stopped_prefix(&self) -> String {
        // If `LOCK` is missing, core is not running. The check is then omitted, because `flock`
        // would create the file with the wrong owner.
        if !exists(&self.directory, Name::Lock.as_str()) {
            return String::new();
        }
        format!("flock -n {} true && ", self.quoted_path(Name::Lock))
    }

    /// Lets core start with its previous data, for example `cd /data && rm -f GUARD`.
    fn keep_data(&self) -> String {
        let enter = match self.change {
            Change::Removed => format!("cd {}", quoted(&self.directory)),
            // The changed `member` needs a directory to move to.
            Change::Directory | Change::Replaced => self.enter_and_create_aside(),
        };
        format!("{enter} && {}", self.clear_guard())
    }

    /// Restores into `left.N/new`, moves core's data aside, and puts the restored data in its
    /// place.
    fn restore_data(&self) -> String {
        let aside = &self.aside;
        let source = match self.change {
            Change::Directory => self.quoted_path(Name::EtcdMember),
            Change::Removed | Change::Replaced => "SNAPSHOT".to_owned(),
        };
        let target = quoted(&self.directory.join(aside).join("new"));
        let identity = self.quoted_path(Name::Identity);
        let move_data_aside = self.move_data_aside();
        format!(
            "metastore-core restore {source} --data-dir {target} && \
             chown -R --reference={identity} {target} && \
             {move_data_aside} && \
             mv {aside}/new/* ."
        )
    }

    /// Moves core's data to `left.N/old`, which leaves the member empty.
    fn move_data_aside(&self) -> String {
        let Self { aside, data_names, .. } = self;
        let enter = self.enter_and_create_aside();
        format!("{enter} && mv {data_names} {aside}/old && {}", self.clear_guard())
    }

    /// For example, `cd /data && mkdir -p left.1 && mkdir left.1/old`. The old data moves two
    /// levels down, because core refuses to start empty if a direct subdirectory contains a
    /// member's data.
    fn enter_and_create_aside(&self) -> String {
        let aside = &self.aside;
        format!("cd {} && mkdir -p {aside} && mkdir {aside}/old", quoted(&self.directory))
    }

    /// Removes `GUARD`, so that core no longer sees a change. If `member` exists, it is moved
    /// aside.
    fn clear_guard(&self) -> String {
        match self.change {
            Change::Removed => "rm -f GUARD".to_owned(),
            Change::Directory | Change::Replaced => {
                format!("mv member {}/old/member.found && rm -f GUARD", self.aside)
            }
        }
    }

    fn quoted_path(&self, name: Name) -> String {
        quoted(&self.directory.join(name))
    }
}

fn exists(directory: &Path, name: &str) -> bool {
    directory.join(name).symlink_metadata().is_ok()
}

fn quoted(path: &Path) -> String {
    shell_quoted(&path.to_string_lossy())
}
