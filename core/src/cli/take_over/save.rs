//! Before a take-over, saves what is required to rebuild the source, which is the cluster that the
//! standby replaces: its snapshot and its member list.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use metastore_core::clock;
use metastore_core::disk::faults::io_fault;
use metastore_core::disk::volume::check_space;
use metastore_core::restore::{Progress, Stage};
use metastore_core::source::{Access, SourceClient};
use metastore_core::store::etcd::read::check_hash;
use metastore_domain::Fault;
use metastore_messages::admin::{SourceMember, TakeOverPlan};
use metastore_messages::words;
use metastore_settings::Settings;
use serde_json::json;

use crate::cli::progress::with_progress;

/// Writes the snapshot and the member list to two files in `directory`, and returns a sentence that
/// names them. Both files are durable on return. Their names contain the time, so that a second
/// attempt, which may find fewer members, does not overwrite them.
pub(super) fn save(
    settings: &Settings,
    plan: &TakeOverPlan,
    directory: &Path,
) -> Result<String, Fault> {
    if settings.follow.urls.is_empty() {
        return Err(Fault::setting(
            "METASTORE_FOLLOW is not set; run this with the environment of core",
        ));
    }
    fs::create_dir_all(directory).map_err(|it| io_fault(directory, "create", &it))?;
    let stem = format!("etcd-{:x}-{}", plan.source_cluster_id, clock::unix_ms());
    let snapshot = directory.join(format!("{stem}.db"));
    let members = directory.join(format!("{stem}.json"));

    let bytes = write_atomically(&snapshot, |file, path| download(settings, plan, file, path))?;
    write_atomically(&members, |mut file, path| {
        writeln!(file, "{:#}", member_list_json(plan)).map_err(|it| io_fault(path, "write", &it))
    })?;
    let synced = File::open(directory).and_then(|it| it.sync_all());
    synced.map_err(|it| io_fault(directory, "sync", &it))?;

    let snapshot = snapshot.display();
    let members = members.display();
    let size = words::bytes(bytes);
    Ok(format!("saved the source's snapshot in {snapshot} ({size}), and its members in {members}"))
}

/// Lets `fill` write a temporary file, syncs that file, and renames it to `path`. After a failure,
/// the temporary file is removed.
fn write_atomically<T>(
    path: &Path,
    fill: impl FnOnce(&File, &Path) -> Result<T, Fault>,
) -> Result<T, Fault> {
    let partial = path.with_extension("part");
    let file = File::options().read(true).write(true).create_new(true).open(&partial);
    let file = file.map_err(|it| io_fault(&partial, "create", &it))?;
    let fill_and_rename = || {
        let filled = fill(&file, &partial)?;
        file.sync_all().map_err(|it| io_fault(path, "write", &it))?;
        fs::rename(&partial, path).map_err(|it| io_fault(path, "write", &it))?;
        Ok(filled)
    };
    let written = fill_and_rename();
    if written.is_err() {
        drop(fs::remove_file(&partial));
    }
    written
}

/// Downloads the snapshot from the member that the take-over keeps, and verifies its hash. Returns
/// its size.
fn download(
    settings: &Settings,
    plan: &TakeOverPlan,
    file: &File,
    path: &Path,
) -> Result<u64, Fault> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|it| Fault::system(format!("cannot wait for the network: {it}")))?;
    let bytes = with_progress(|show| {
        runtime.block_on(async {
            let source = SourceClient::connect(&plan.kept_url, &Access::of(settings)).await?;
            if source.cluster_id != plan.source_cluster_id {
                let why = format!(
                    "{} leads to another cluster from here; run this beside core",
                    source.url
                );
                return Err(Fault::setting(why));
            }
            let download = source.snapshot().await?;
            let total = download.bytes;
            check_space(path.parent().unwrap_or(path), total)?;
            let progress = |done| show(Progress { stage: Stage::Downloading, done, total });
            download.save(file, path, &progress).await
        })
    })?;
    check_hash(file, bytes, &plan.kept_url)?;
    Ok(bytes)
}

/// The member list as JSON, with the same keys as `etcdctl member list -w json`. Ids are
/// hexadecimal, which is what `etcdctl member remove` expects.
fn member_list_json(plan: &TakeOverPlan) -> serde_json::Value {
    let member = |member: &SourceMember| {
        json!({
            "ID": format!("{:x}", member.id),
            "name": member.name,
            "peerURLs": member.peer_urls,
            "clientURLs": member.client_urls,
            "isLearner": member.is_learner,
        })
    };
    let members: Vec<_> = plan.members.iter().map(member).collect();
    json!({ "cluster_id": format!("{:x}", plan.source_cluster_id), "members": members })
}
