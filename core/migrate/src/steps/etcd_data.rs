//! Restores a snapshot as the data of this host's etcd, using etcd's own tool, and inspects etcd's
//! data directory and log.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use metastore_core::store::etcd::read::wal::Tail;

use super::{kubeadm, members};
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER, is_data};
use crate::host::programs::{self, output_of};
use crate::host::systemd::Unit;
use crate::host::{Host, Service};
use crate::rules::{Details, Member, Route, Server};

const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
/// The last minor version of etcd 3 whose etcdctl can restore a snapshot.
const LAST_RESTORING_ETCDCTL: u32 = 5;

/// The minor version in a text such as `etcd Version: 3.5.16` or `v3.5.16-0`.
fn minor_version(text: &str) -> Option<u32> {
    let (_before, rest) = text.split_once("3.")?;
    rest.split('.').next()?.parse().ok()
}

/// Chooses the program that restores the snapshot: etcdutl, or else etcdctl. It must not be newer
/// than the etcd server, which could not start on the result. etcd 3.4 has no etcdutl, and etcdctl
/// cannot restore since 3.6.
pub(super) fn choose_tool(host: &Host, details: &Details) -> Result<&'static str> {
    let version = if host.route == Route::Kubeadm {
        let image = kubeadm::configured_etcd_image(details)?;
        image.rsplit(':').next().unwrap_or_default().to_owned()
    } else {
        let unit = Unit::etcd_without_drop_in()?;
        unit.require(Server::Etcd)?;
        output_of(&unit.program.to_string_lossy(), &["--version"])?
    };
    let Some(server) = minor_version(&version) else {
        fail!("cannot tell the version of etcd from {version:?}");
    };
    for (tool, minor_max) in [("etcdutl", server), ("etcdctl", server.min(LAST_RESTORING_ETCDCTL))]
    {
        let minor = output_of(tool, &["version"]).ok().and_then(|text| minor_version(&text));
        if minor.is_some_and(|minor| minor <= minor_max) {
            return Ok(tool);
        }
    }
    fail!(
        "no program can restore a snapshot for etcd 3.{server}; install the etcdutl of that \
         release, or etcdctl for 3.4"
    )
}

/// Describes the settings that would prevent etcd from starting as one of `members`.
pub(super) fn obstacles(etcd: &Service, members: &[Member]) -> Vec<String> {
    let label = &etcd.label;
    let settings = &etcd.settings;
    let name = &settings.member.name;
    let mut found = Vec::new();
    if members::named(members, name).is_none() {
        let list = members::format_list(members);
        found.push(format!(
            "{label} has the name {name}, which is not in {list}; correct the list or the unit"
        ));
    }
    let is_given = |variable| {
        let mut all = settings.effective.iter();
        all.any(|setting| setting.variable.name == variable && setting.source.is_given())
    };
    if members.len() > 1 && !is_given("METASTORE_LISTEN_PEER_URLS") {
        found.push(format!(
            "{label} listens for peers only on localhost; set its --listen-peer-urls"
        ));
    }
    if settings.member.is_forced() {
        found.push(format!("{label} has --force-new-cluster; remove it"));
    }
    found
}

pub(super) struct Restored {
    /// The SHA-256 of the snapshot file.
    pub checksum: String,
    pub cluster_id: u64,
    pub last_index: u64,
}

fn restored_member(etcd: &Service) -> PathBuf {
    files::scratch(&etcd.data).join("data/member")
}

/// Restores `file` into the scratch directory on etcd's volume.
pub(super) fn restore(
    tool: &str,
    file: &Path,
    etcd: &Service,
    new_members: &[Member],
) -> Result<Restored> {
    etcd.create_directory(&etcd.data)?;
    let scratch = files::scratch(&etcd.data);
    // Begin with an empty scratch directory, unless the snapshot itself is in it.
    if !file.starts_with(&scratch) {
        files::new_scratch(&etcd.data)?;
    }
    let name = &etcd.settings.member.name;
    let peer_urls =
        members::named(new_members, name).map(|own| own.peer_urls.join(",")).unwrap_or_default();
    let checksum = files::checksum(file)?;
    // With the checksum as the token, members that restore different files cannot form a cluster.
    let token = checksum.get(..16).unwrap_or_default();
    let mut command = programs::command(tool, &["snapshot", "restore"])?;
    command.arg(file).arg("--data-dir").arg(scratch.join("data")).args(["--name", name]);
    command.args([
        "--initial-cluster",
        &members::format_list(new_members),
        "--initial-cluster-token",
        token,
    ]);
    command.args(["--initial-advertise-peer-urls", &peer_urls]);
    if let Err(failure) = programs::output(&mut command) {
        files::remove_scratch(&etcd.data)?;
        fail!("{}\n{} is unchanged", failure.reason, etcd.data.display());
    }
    let tail = read_log(&restored_member(etcd).join("wal").join(FIRST_SEGMENT))?;
    let cluster_id = tail.ids.map_or(0, |ids| ids.cluster);
    Ok(Restored { checksum, cluster_id, last_index: tail.last })
}

fn read_log(segment: &Path) -> Result<Tail> {
    let mut tail = Tail::after(0);
    let mut file = BufReader::new(File::open(segment).on("read", segment)?);
    // The segment is read as the last one of its log, so it may end in a torn write.
    let is_last = true;
    tail.read(&mut file, is_last).on("read", segment)?;
    Ok(tail)
}

fn log_directory(etcd: &Service) -> PathBuf {
    etcd.wal_dir().unwrap_or_else(|| etcd.member_directory().join("wal"))
}

/// The segment files of a log. A directory that is missing or unreadable has none.
fn segments(log: &Path) -> Vec<PathBuf> {
    let mut files = files::entries(log).unwrap_or_default();
    files.retain(|path| path.extension().is_some_and(|end| end == "wal"));
    files
}

/// The files that etcd changes when it runs, also if its directory `member` has been renamed to
/// `member.old`. Returns `None` if there is no database.
pub(super) fn database_and_log(etcd: &Service) -> Option<Vec<PathBuf>> {
    let members = [etcd.member_directory(), etcd.data.join(OLD_MEMBER)];
    let member = members.into_iter().find(|member| files::has_database(member))?;
    let mut paths = segments(&etcd.wal_dir().unwrap_or_else(|| member.join("wal")));
    paths.push(member.join("snap/db"));
    Some(paths)
}

/// Reads the cluster id from the log of the stopped etcd, even if its directory `member` has been
/// renamed to `member.old`.
pub(super) fn cluster_id(etcd: &Service) -> Option<u64> {
    let logs = [log_directory(etcd), etcd.data.join(OLD_MEMBER).join("wal")];
    let segment = logs.iter().flat_map(|log| segments(log)).next()?;
    Some(read_log(&segment).ok()?.ids?.cluster)
}

/// The index of the last entry in etcd's log. It is `None` unless the log consists of only its
/// first segment, as it does after a restore.
pub(super) fn last_index(etcd: &Service) -> Result<Option<u64>> {
    match segments(&log_directory(etcd)).as_slice() {
        [only] if only.ends_with(FIRST_SEGMENT) => Ok(Some(read_log(only)?.last)),
        _ => Ok(None),
    }
}

/// Moves the data that [`restore`] has written into place. Returns the directory to which the
/// previous data was moved, if there was any.
pub(super) fn install(etcd: &Service) -> Result<Option<PathBuf>> {
    let member = etcd.member_directory();
    let separate_log = etcd.wal_dir();
    etcd.take_ownership(&files::scratch(&etcd.data))?;
    files::sync_volume(&etcd.data)?;
    // Move the old log out of a separate `--wal-dir`, or etcd would apply it to the restored data.
    if let Some(log) = separate_log.as_ref().filter(|log| log.exists()) {
        files::set_aside(log, is_log_file)?;
    }
    let set_aside_in = files::set_aside(&etcd.data, |name| is_data(name) || name == OLD_MEMBER)?;
    files::rename(&restored_member(etcd), &member)?;
    if let Some(log) = &separate_log {
        etcd.create_directory(log)?;
        // Copy instead of renaming, because the directories may be on different volumes.
        for file in files::entries(&member.join("wal"))? {
            let copy = log.join(file.file_name().unwrap_or_default());
            fs::copy(&file, &copy).on("write", &copy)?;
            etcd.take_ownership(&copy)?;
        }
        files::sync_volume(log)?;
        fs::remove_dir_all(member.join("wal")).on("remove", member.join("wal"))?;
    }
    files::remove_scratch(&etcd.data)?;
    Ok(set_aside_in)
}

fn is_log_file(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|end| end == "wal" || end == "tmp" || end == "broken")
}

/// Fails unless etcd's database and log are where its settings say. If etcd runs, it must have
/// these very files open.
pub(super) fn require_convertible(etcd: &Service, is_running: bool) -> Result<()> {
    let label = &etcd.label;
    let data = etcd.data.display();
    let member = etcd.member_directory();
    if !files::has_database(&member) {
        fail!("{label} uses {data}, which does not contain etcd's data");
    }
    if is_running && !files::is_in_use(&[member.join("snap/db")])? {
        fail!(
            "{label} now names {data}, but the running etcd uses another directory; correct that"
        );
    }
    let segments = segments(&log_directory(etcd));
    if segments.is_empty() || (is_running && !files::is_in_use(&segments)?) {
        fail!(
            "etcd's log is not in {}; correct --wal-dir in {label}",
            log_directory(etcd).display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::minor_version;

    #[test]
    fn the_minor_version_is_found_in_outputs_and_tags() {
        for (text, minor) in [
            ("etcd Version: 3.4.23\nGit SHA: 3.9", Some(4)),
            ("etcdutl version: 3.10.0\nAPI version: 3.10", Some(10)),
            ("v3.5.21-0", Some(5)),
            ("latest", None),
        ] {
            assert_eq!(minor_version(text), minor, "{text}");
        }
    }
}
