//! Checks whether core can run on this machine: its data directory, admin socket and ports.
//!
//! The containers of a pod share volumes and the network, so the sidecar can check those. Core
//! itself checks the resources of its own container: memory, processors and open files.

use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::time::Duration;

use metastore_backups::Repository;
use metastore_messages::data_dir;
use metastore_messages::words::bytes;
use metastore_settings::listen;
use metastore_settings::{DEFAULT_QUOTA, Finding, Settings, data_dir_errors};
use rustix::fs::{Access, StatVfsMountFlags, access, statfs, statvfs};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::disk::space::measure;

const DATA: &str = "METASTORE_DATA_DIR";
const SOCKET: &str = "METASTORE_ADMIN_SOCKET";
pub(super) const QUOTA: &str = "METASTORE_QUOTA_BACKEND_BYTES";

/// A file system that does not answer within this time is reported as hung.
const DEADLINE: Duration = Duration::from_secs(5);

/// The results of the checks.
#[derive(Clone, Debug, Default)]
pub struct MachineFindings {
    /// Why core cannot start.
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The quota in bytes that applies if none is set; `None` if the volume cannot be measured.
    pub default_quota: Option<u64>,
}

/// Runs all checks, and returns within the deadline even if a file system hangs. A blocking thread
/// then stays stuck, so the caller's runtime must not wait for such threads when it shuts down.
pub async fn check(settings: &Settings) -> MachineFindings {
    let copy = settings.clone();
    let checking = timeout(DEADLINE, spawn_blocking(move || check_files(&copy)));
    let mut machine = if let Ok(Ok(machine)) = checking.await {
        machine
    } else {
        let reason = format!("its file system has not answered for {}s", DEADLINE.as_secs());
        let warning = settings.finding(DATA, reason, "check the volume: core may hang as well");
        MachineFindings { warnings: vec![warning], ..MachineFindings::default() }
    };
    machine.errors.extend(check_ports(settings));
    machine
}

/// Runs the checks that access the file system, and may therefore block.
fn check_files(settings: &Settings) -> MachineFindings {
    let data = &settings.member.data_dir;
    // A failed measurement is ignored here, because the running sidecar logs it.
    let volume = measure(data).ok();
    let total = volume.map(|volume| volume.bytes.total);
    let data_error = check_writable(data, DATA, settings)
        .or_else(|| check_volume_size(total, settings))
        .or_else(|| check_foreign_data(data, settings));
    // The member may be limited to a part of the volume. Only the size of that part is needed,
    // so no response of core with the current usage is passed.
    let usable_bytes =
        volume.map(|volume| volume.share(None, settings.store.disk_capacity_bytes).bytes.total);
    MachineFindings {
        errors: data_dir_errors(settings)
            .into_iter()
            .chain(data_error)
            .chain(check_socket(settings))
            .collect(),
        warnings: check_persistence(data, settings)
            .into_iter()
            .chain(check_quota_fits(total, settings))
            .chain(check_backup_location(settings))
            .collect(),
        default_quota: usable_bytes.filter(|it| *it > 0).map(|it| DEFAULT_QUOTA.bytes_of(it)),
    }
}

/// Checks the backup location without sending a request. The result is only a warning, because core
/// can start without backups.
fn check_backup_location(settings: &Settings) -> Option<Finding> {
    const URL: &str = "METASTORE_BACKUP_URL";
    let location = settings.backup.url.as_ref()?;
    let Some(directory) = location.directory() else {
        let Err(error) = Repository::open(location) else { return None };
        return Some(settings.finding(URL, error.message, "correct the object store's variables"));
    };
    if std::path::absolute(&settings.member.data_dir).is_ok_and(|it| directory.starts_with(it)) {
        let reason = "it is in the data directory, and would be lost with it";
        return Some(settings.finding(URL, reason, "set a directory on another disk"));
    }
    let nearest = directory.ancestors().find(|it| it.exists())?;
    let Err(error) = access(nearest, Access::WRITE_OK) else { return None };
    let reason = format!("the sidecar cannot write there: {error}");
    Some(settings.finding(URL, reason, "mount the directory, and give it to the sidecar's user"))
}

/// Reports a file system of size 0, such as `/proc`. `total` is the size of the volume, if it is
/// known.
fn check_volume_size(total: Option<u64>, settings: &Settings) -> Option<Finding> {
    let reason = "its file system has no space for files";
    (total == Some(0)).then(|| settings.finding(DATA, reason, "set a path on a disk"))
}

/// Reports another program's data, in the words with which core would refuse it. Reports nothing if
/// this user may not read the directory.
fn check_foreign_data(data: &Path, settings: &Settings) -> Option<Finding> {
    let foreign = data_dir::why_foreign(data).ok().flatten()?;
    Some(settings.finding(DATA, foreign.reason, foreign.remedy))
}

fn check_quota_fits(total: Option<u64>, settings: &Settings) -> Option<Finding> {
    // A negative quota becomes 0, which causes no warning.
    let quota = u64::try_from(settings.store.quota_backend_bytes).unwrap_or_default();
    let total = total?;
    if total == 0 || total >= quota {
        return None;
    }
    let reason = format!(
        "more than the volume has ({}): the disk is full before the quota is reached",
        bytes(total)
    );
    let most = DEFAULT_QUOTA.bytes_of(total);
    Some(settings.finding(QUOTA, reason, format!("set at most {most}, 80 % of the volume, or 0")))
}

/// Why core cannot write to a directory, or create it.
fn check_writable(path: &Path, variable: &str, settings: &Settings) -> Option<Finding> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    // Find the nearest ancestor that exists. A dangling symbolic link counts, because core cannot
    // create a directory in its place.
    let nearest = absolute.ancestors().find(|it| it.symlink_metadata().is_ok())?;
    let is_directory = match fs::metadata(nearest) {
        Ok(metadata) => metadata.is_dir(),
        // If this user may not follow the link, assume a directory, because core's user may have
        // access.
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    };
    let shown = nearest.display();
    if !is_directory {
        let reason = format!("{shown} is not a directory");
        return Some(settings.finding(variable, reason, "set the path of a directory"));
    }
    // The sidecar may have a read-only mount of a volume to which core can write.
    let is_read_only =
        statvfs(nearest).is_ok_and(|figures| figures.f_flag.contains(StatVfsMountFlags::RDONLY));
    let allowed = access(nearest, Access::WRITE_OK | Access::EXEC_OK).map_err(io::Error::from);
    let is_denied = allowed.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    (is_denied && !is_read_only).then(|| {
        let reason = format!("this user cannot write to {shown}");
        let remedy = "set a directory that belongs to core's user (in a pod: set fsGroup; for a \
                      sidecar of another user mount it read-only)";
        settings.finding(variable, reason, remedy)
    })
}

fn check_socket(settings: &Settings) -> Option<Finding> {
    let socket = &settings.admin.socket;
    if socket.symlink_metadata().is_ok_and(|found| !found.file_type().is_socket()) {
        let reason = format!("{} is not a socket", socket.display());
        return Some(settings.finding(SOCKET, reason, "remove that file, or set another path"));
    }
    let directory = socket.parent().filter(|it| !it.as_os_str().is_empty())?;
    // Core creates its data directory.
    if directory == settings.member.data_dir {
        return None;
    }
    if !directory.exists() {
        let reason = format!("there is no directory {}", directory.display());
        let remedy = "create it (in a pod: an emptyDir that both containers mount)";
        return Some(settings.finding(SOCKET, reason, remedy));
    }
    check_writable(directory, SOCKET, settings)
}

/// Warns if the data is on tmpfs, ramfs or overlayfs.
fn check_persistence(data: &Path, settings: &Settings) -> Option<Finding> {
    // These are the magic numbers of statfs(2).
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    const OVERLAYFS: u64 = 0x794c_7630;
    let nearest = data.ancestors().find(|it| it.exists())?;
    // A magic number has 32 bits, but `f_type` is wider and signed.
    let kind = statfs(nearest).ok()?.f_type.cast_unsigned() & 0xffff_ffff;
    let reason = match kind {
        TMPFS | RAMFS => "it is in memory: a restart of the machine deletes all data",
        OVERLAYFS => "it is in the container's own layer: the data ends with the container",
        _ => return None,
    };
    Some(settings.finding(DATA, reason, "mount a volume there"))
}

fn check_ports(settings: &Settings) -> impl Iterator<Item = Finding> {
    settings.bound_urls().filter_map(|(variable, url)| {
        let error = listen::bind_error(url.addresses(), &settings.listen)?;
        let socket = &settings.admin.socket;
        let (reason, remedy) = match error.kind() {
            io::ErrorKind::AddrInUse => (
                format!("another process has the port of {}", url.text),
                format!(
                    "if that is core, it uses another data directory, as no core answers at {}: \
                     give both the same absolute {DATA}; otherwise stop that process, or set \
                     another port",
                    std::path::absolute(socket).unwrap_or_else(|_| socket.clone()).display()
                ),
            ),
            _ => (
                format!("core cannot listen on {}: {error}", url.text),
                "set an address of this machine (0.0.0.0 for all) and a port from 1024 on"
                    .to_owned(),
            ),
        };
        Some(settings.finding(variable, reason, remedy))
    })
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::validate::tests::reviewed;

    /// The variables and reasons of errors and warnings for a data directory below a temporary one.
    fn found(dir: &TempDir, data: &str, more: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
        let data = dir.path().join(data);
        let vars = [&[(DATA, data.to_str().unwrap())], more].concat();
        let machine = check_files(&reviewed(&vars).settings);
        let text = |it: &Finding| format!("{}: {}", it.variable, it.reason);
        (machine.errors.iter().map(text).collect(), machine.warnings.iter().map(text).collect())
    }

    #[test]
    fn a_directory_that_core_can_create_is_right() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(found(&dir, "not/yet", &[]).0, [""; 0]);
    }

    #[test]
    fn a_path_that_cannot_become_a_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        std::os::unix::fs::symlink("nowhere", dir.path().join("link")).unwrap();
        let of_proc = if rustix::process::geteuid().is_root() {
            "its file system has no space for files"
        } else {
            "this user cannot write to /proc"
        };
        for (data, expected) in [
            ("file", "file is not a directory"),
            ("file/data", "file is not a directory"),
            ("link", "link is not a directory"),
            ("link/data", "link is not a directory"),
            ("/proc/metastore", of_proc),
        ] {
            let errors = found(&dir, data, &[]).0;
            assert!(errors.iter().any(|it| it.ends_with(expected)), "{data}: {errors:?}");
        }
    }

    #[test]
    fn the_data_of_another_program_is_an_error() {
        for (name, expected, beside_own_data) in [
            ("member", "this is the data of etcd", 1),
            ("base", "base belongs to another program", 0),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir_all(dir.path().join("data").join(name)).unwrap();
            assert_eq!(found(&dir, "data", &[]).0, [format!("{DATA}: {expected}")]);
            fs::write(dir.path().join("data/IDENTITY"), "").unwrap();
            assert_eq!(found(&dir, "data", &[]).0.len(), beside_own_data, "{name}");
        }
    }

    #[test]
    fn the_default_quota_is_a_part_of_what_the_member_may_use() {
        let dir = tempfile::tempdir().unwrap();
        let data = (DATA, dir.path().to_str().unwrap());
        let capacity = ("METASTORE_DISK_CAPACITY_BYTES", "1000000");
        let quota = |vars: &[(&str, &str)]| check_files(&reviewed(vars).settings).default_quota;
        assert_eq!(quota(&[data, capacity]), Some(800_000));
        assert!(quota(&[data]) > Some(800_000));
        assert_eq!(quota(&[(DATA, "/proc/metastore")]), None);
    }

    #[test]
    fn the_admin_socket_needs_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let absent = dir.path().join("absent/admin.sock");
        for (socket, expected) in [(&file, "is not a socket"), (&absent, "there is no directory")] {
            let errors = found(&dir, "data", &[(SOCKET, socket.to_str().unwrap())]).0;
            assert!(errors.len() == 1 && errors[0].contains(expected), "{errors:?}");
        }
    }

    #[test]
    fn a_quota_above_the_volume_is_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let (errors, warnings) = found(&dir, "data", &[(QUOTA, "1000000TiB")]);
        assert_eq!(errors, [""; 0]);
        assert!(
            warnings.iter().any(|it| it.contains("before the quota is reached")),
            "{warnings:?}"
        );
    }
}
