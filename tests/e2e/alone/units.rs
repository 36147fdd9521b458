//! `validate` on a host that has the package's files. `tests/hosts` runs it beside the real units.

use std::fs;

use crate::harness::{may_mount, ran};

const WITH_FILE: &str = "METASTORE_ENV_FILE=/etc/default/metastore";
const UNREAD: &str = "the systemd units read /etc/default/metastore, which was not checked";

/// Runs the command without variables. Only it sees these settings in `/etc/default/metastore`, and
/// the changes of the shell commands `before`.
async fn on_host(settings: &str, before: &str, command: &str) -> (Option<i32>, String) {
    let dir = tempfile::tempdir().unwrap();
    let content = format!("METASTORE_DATA_DIR=/var/lib/metastore\n{settings}\n");
    fs::write(dir.path().join("metastore"), content).unwrap();
    let script = format!(
        "set -e; mount --bind . /etc/default; mount -t tmpfs none /srv; {before}\nenv -i {command}"
    );
    fs::write(dir.path().join("script"), script).unwrap();
    ran(dir.path(), "unshare --mount --net bash script").await
}

#[tokio::test]
async fn both_programs_name_the_file_that_they_have_not_read() {
    if !may_mount() {
        return;
    }
    let broken = "METASTORE_QUOTA_BACKEND_BYTES=lots";
    for (program, name) in [("$CORE", "core"), ("$SIDECAR", "sidecar")] {
        let remedy = format!("--setenv={WITH_FILE} metastore-{name} validate`");
        for given in ["", "METASTORE_NAME=a", "METASTORE_ENV_FILE=/dev/null"] {
            let (_, output) = on_host(broken, "", &format!("{given} {program} validate")).await;
            assert!(output.contains(UNREAD) && output.contains(&remedy), "{given}: {output}");
            assert!(!output.contains("lots"), "{output}");
        }
        let with_file = format!("{WITH_FILE} {program} validate");
        let (code, output) = on_host(broken, "", &with_file).await;
        assert!(
            code == Some(64) && output.contains("lots") && !output.contains(UNREAD),
            "{output}"
        );
        let (_, output) = on_host("", "", &with_file).await;
        assert!(!output.contains("systemd"), "{output}");
    }
}

#[tokio::test]
async fn other_differences_from_the_units_are_named() {
    if !may_mount() {
        return;
    }
    let command = format!("{WITH_FILE} $SIDECAR validate");
    for (before, given, expected) in [
        ("", "METASTORE_NAME=a", "was given METASTORE_NAME, which the systemd units are not"),
        ("touch metastore-backup", "", "metastore-backup, which was not checked"),
    ] {
        let (_, output) = on_host("", before, &format!("{given} {command}")).await;
        assert!(output.contains(expected) && output.contains("systemd-run"), "{output}");
        let (_, output) = on_host("", before, &format!("INVOCATION_ID=1 {given} {command}")).await;
        assert!(!output.contains("systemd-run"), "{output}");
    }
    let (_, output) = on_host("METASTORE_BACKUP_URL=/srv/b", "", &command).await;
    assert!(output.contains("access of the user metastore to /srv/b"), "{output}");

    let drop_in = "mount -t tmpfs none /etc; mkdir /etc/default; cp metastore /etc/default
        install -D /dev/null /etc/systemd/system/metastore-core.service.d/override.conf";
    let (_, output) = on_host("", drop_in, &command).await;
    assert!(output.contains("override.conf was not checked"), "{output}");
}

#[tokio::test]
async fn paths_that_the_sandbox_takes_away_are_warnings() {
    if !may_mount() {
        return;
    }
    let links = "ln -s /var/tmp /srv/scratch; ln -s /srv /etc/default/volume";
    let command = format!("{WITH_FILE} $SIDECAR validate");
    for (settings, reason) in [
        ("METASTORE_BACKUP_URL=file:///tmp/backups", Some("/tmp (PrivateTmp")),
        ("METASTORE_BACKUP_URL=/var/tmp", Some("/var/tmp (PrivateTmp")),
        ("METASTORE_BACKUP_URL=file:///srv/scratch/new", Some("/var/tmp (PrivateTmp")),
        ("METASTORE_BACKUP_URL=file:///home/me/backups", Some("/home (ProtectHome")),
        ("METASTORE_BACKUP_URL=file:///root/backups", Some("/root (ProtectHome")),
        ("METASTORE_BACKUP_URL=file:///usr/local/backups", Some("/usr (ProtectSystem")),
        ("METASTORE_BACKUP_IDENTITY_FILE=/root/identity.txt", Some("/root (ProtectHome")),
        ("METASTORE_LOG_OUTPUTS=/etc/core.log", Some("/etc (ProtectSystem")),
        ("METASTORE_BACKUP_URL=file:///dev/shm/backups", Some("discards the files in /dev")),
        ("METASTORE_BACKUP_IDENTITY_FILE=/run/identity.txt", None),
        ("METASTORE_BACKUP_IDENTITY_FILE=/etc/identity.txt", None),
        ("METASTORE_BACKUP_URL=file:///etc/default/volume/backups", None),
        ("METASTORE_BACKUP_URL=file:///homes/backups", None),
    ] {
        let (_, output) = on_host(settings, links, &command).await;
        assert_eq!(
            output.contains("use a path elsewhere"),
            reason.is_some(),
            "{settings}: {output}"
        );
        assert!(output.contains(reason.unwrap_or_default()), "{settings}: {output}");
    }
}

#[tokio::test]
async fn neither_program_starts_on_a_directory_that_systemd_discards() {
    if !may_mount() {
        return;
    }
    // This is what systemd does for `PrivateTmp=true`.
    let private = "ip link set lo up; mkdir -p /srv/systemd-private-1-unit/tmp /srv/disk /srv/data
        mount --bind /srv/systemd-private-1-unit/tmp /var/tmp; ln -s /var/tmp /srv/link
        mkdir /var/tmp/disk; mount --bind /srv/disk /var/tmp/disk";
    for (program, given, is_refused) in [
        ("$CORE", "METASTORE_DATA_DIR=/var/tmp/data", true),
        ("$CORE", "METASTORE_DATA_DIR=/srv/link/data", true),
        ("$SIDECAR", "METASTORE_DATA_DIR=/srv/data METASTORE_BACKUP_URL=file:///var/tmp/b", true),
        ("$CORE", "METASTORE_DATA_DIR=/var/tmp/disk", false),
    ] {
        let command =
            format!("{WITH_FILE} METASTORE_BALLAST_BYTES=1MiB {given} timeout 5 {program}");
        let (code, output) = on_host("", private, &command).await;
        assert_eq!(code == Some(64), is_refused, "{given}: {output}");
        assert_eq!(output.contains("systemd discards"), is_refused, "{given}: {output}");
    }
}

#[tokio::test]
async fn the_port_of_the_units_core_is_no_error() {
    if !may_mount() {
        return;
    }
    let serve = "ip link set lo up; mkfifo /srv/log
        $CORE --data-dir /srv/data 2>/srv/log & trap \"kill $!\" EXIT
        exec 3</srv/log; grep -q 'ready to serve client requests' <&3";
    let (code, output) = on_host("", serve, "$SIDECAR validate").await;
    assert!(code == Some(0) && output.contains(UNREAD), "{output}");
    let (code, output) = on_host("", serve, "METASTORE_NAME=b $SIDECAR validate").await;
    assert!(code == Some(64) && output.contains("another process has the port"), "{output}");
}

#[tokio::test]
async fn the_unit_of_etcd_is_named_if_it_runs_core() {
    if !may_mount() {
        return;
    }
    let drop_in = "mount -t tmpfs none /etc; mkdir -p /etc/systemd/system/etcd.service.d
        touch /etc/systemd/system/etcd.service.d/metastore.conf";
    for (flags, is_named) in [("", true), ("--data-dir /srv/data", false)] {
        let (_, output) = on_host("", drop_in, &format!("$CORE validate {flags}")).await;
        assert_eq!(output.contains("systemctl cat etcd"), is_named, "{output}");
    }
}
