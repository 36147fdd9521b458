//! `metastore-sidecar backup`: makes a backup now. It may run beside the sidecar.

use std::process::ExitCode;

use metastore_backups::{Error, ErrorKind, Id, Repository, Result, shown_time};
use metastore_messages::file_modes::{
    create_for_owner, is_private_to_another_user, open_umask, restrict_umask,
};
use metastore_messages::words::bytes;
use metastore_settings::Settings;

use crate::backup::head::Head;
use crate::backup::make::{Job, Outcome};
use crate::backup::policy::OwnMember;
use crate::backup::socket::SocketMember;
use crate::cli::process::with_repository;

pub fn execute(is_full: bool) -> ExitCode {
    with_repository(|settings, repository| make(settings, repository, is_full))
}

fn make(settings: &Settings, repository: &Repository, is_full: bool) -> Result<String> {
    let member = SocketMember::new(settings.admin.socket.clone())?;
    let not_open = || Error::new(ErrorKind::Unavailable, "core has not opened its store yet");
    let own = OwnMember::of(&member.observe()?).ok_or_else(not_open)?;
    let archive = repository.archive(own.cluster_id);
    // The running sidecar must be able to read a backup that root makes, and to write beside it.
    for directory in archive.upload_directories(&settings.backup.recipients) {
        let created = create_for_owner(&directory, &settings.admin.socket);
        created.map_err(|error| Error::local("create", &directory, &error))?;
    }
    // If only another user can enter the directory, its mode already protects the backup, and the
    // new files must be readable by that user.
    if archive.location().directory().is_some_and(|it| is_private_to_another_user(&it)) {
        open_umask();
    } else {
        restrict_umask();
    }

    let job = Job {
        member: &member,
        member_name: &own.name,
        archive: &archive,
        settings: &settings.backup,
        // With the id 0, this backup does not change which member makes the scheduled ones.
        author: Id(0),
        holder: Id(rand::random()),
        head: Head::default(),
        tag: rand::random(),
        timeline: None,
        is_full,
    };
    let Outcome { manifest, uploaded_bytes } = job.run();
    let manifest = manifest?;
    Ok(format!(
        "stored the backup of {} (revision {}) in {}: {}; uploaded {} with the manifest\n",
        shown_time(manifest.name.unix_ms),
        manifest.name.revision,
        archive.location(),
        bytes(manifest.bytes()),
        bytes(uploaded_bytes),
    ))
}
