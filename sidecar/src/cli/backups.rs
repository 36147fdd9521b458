//! `metastore-sidecar backups`: lists the backups and the moments that can be restored.
//!
//! It needs neither core nor a private key. The names in its JSON must not change.

use std::process::ExitCode;

use metastore_backups::{
    Archive, BackupName, ErrorKind, Id, Manifest, Repository, Result, Span, shown_time,
};
use metastore_messages::words::{bytes, counted, id};
use metastore_settings::{escape_unprintable, escape_unprintable_in_json};
use serde::Serialize;

use crate::cli::process::with_repository;

#[derive(Serialize)]
struct Listing {
    url: String,
    clusters: Vec<Cluster>,
}

#[derive(Serialize)]
struct Cluster {
    cluster_id: String,
    /// The SOURCE of `metastore-core restore`.
    source: String,
    /// The oldest first.
    backups: Vec<Backup>,
    restorable: Vec<Restorable>,
    verified_at: Option<String>,
}

#[derive(Serialize)]
struct Backup {
    time: String,
    revision: i64,
    timeline: Id,
    encrypted: bool,
    /// `bytes` and `member` are `null` if the backup cannot be restored; then `error` says why.
    bytes: Option<u64>,
    member: Option<String>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Restorable {
    from: String,
    to: String,
    from_revision: i64,
    to_revision: i64,
    timeline: Id,
    /// A restore refuses the times around writes whose time is missing or uncertain.
    has_uncertain_times: bool,
}

pub fn execute(is_json: bool) -> ExitCode {
    with_repository(|_, repository| {
        let listing = list(repository)?;
        if is_json {
            Ok(escape_unprintable_in_json(&format!("{:#}\n", serde_json::json!(listing))))
        } else {
            Ok(text(&listing))
        }
    })
}

fn list(repository: &Repository) -> Result<Listing> {
    repository.check_root()?;
    let mut clusters =
        repository.archives()?.iter().map(describe_cluster).collect::<Result<Vec<_>>>()?;
    clusters.retain(|cluster| !cluster.backups.is_empty());
    clusters.sort_by_key(|cluster| cluster.backups.last().map(|backup| backup.time.clone()));
    Ok(Listing { url: repository.location().to_string(), clusters })
}

fn describe_cluster(archive: &Archive) -> Result<Cluster> {
    let catalog = archive.catalog()?;
    // `missing_pieces` lists the pieces in which backups store their files, and returns a function
    // that checks a manifest against that list. Pieces are uploaded before their manifest, so they
    // are listed after the manifests. Otherwise a new backup could appear to lack some.
    let count_missing = archive.missing_pieces()?;
    let mut backups = Vec::new();
    let mut intact = Vec::new();
    for name in catalog.backups() {
        let Some(backup) = describe_backup(archive, name, &count_missing)? else { continue };
        if backup.error.is_none() {
            intact.push(*name);
        }
        backups.push(backup);
    }

    let catalog = catalog.filter_backups(|name| intact.binary_search(name).is_ok());
    let restorable = |span: Span| Restorable {
        from: shown_time(span.first_ms),
        to: shown_time(span.last_ms),
        from_revision: span.first_revision,
        to_revision: span.last_revision,
        timeline: span.timeline,
        has_uncertain_times: span.has_uncertain_times,
    };
    // An unreadable record of the last verification must not fail the listing, so it counts as
    // none.
    let verification = archive.proof().unwrap_or_default();
    Ok(Cluster {
        cluster_id: id(archive.cluster_id()),
        source: archive.location().to_string(),
        backups,
        restorable: catalog.spans().into_iter().map(restorable).collect(),
        verified_at: verification.map(|it| shown_time(it.verified_ms)),
    })
}

/// Describes one backup, or returns `None` if retention has just deleted it. `count_missing`
/// counts the pieces of a manifest that the object store lacks.
fn describe_backup(
    archive: &Archive,
    name: &BackupName,
    count_missing: &dyn Fn(&Manifest) -> usize,
) -> Result<Option<Backup>> {
    let mut backup = Backup {
        time: shown_time(name.unix_ms),
        revision: name.revision,
        timeline: name.timeline,
        encrypted: name.recipients != Id::NO_RECIPIENTS,
        bytes: None,
        member: None,
        error: None,
    };
    // A damaged backup is listed with a description of the damage. Other errors fail the listing.
    match archive.manifest(name) {
        Ok(manifest) => match count_missing(&manifest) {
            0 => {
                backup.bytes = Some(manifest.bytes());
                backup.member = Some(manifest.member_name);
            }
            count => {
                backup.error =
                    Some(counted(count as u64, "piece is missing", "pieces are missing"));
            }
        },
        Err(error) if error.kind == ErrorKind::Damaged => backup.error = Some(error.message),
        Err(error) if error.kind == ErrorKind::Missing => return Ok(None),
        Err(error) => return Err(error),
    }
    Ok(Some(backup))
}

fn text(listing: &Listing) -> String {
    if listing.clusters.is_empty() {
        return format!("{} has no backup\n", escape_unprintable(&listing.url));
    }
    let clusters: Vec<String> = listing
        .clusters
        .iter()
        .map(|cluster| lines(cluster).iter().map(|line| escape_unprintable(line) + "\n").collect())
        .collect();
    clusters.join("\n")
}

fn lines(cluster: &Cluster) -> Vec<String> {
    let mut lines = vec![
        format!("cluster {}: {}", cluster.cluster_id, cluster.source),
        format!("  {:<24}  {:>12}  {:>10}  member", "backup", "revision", "size"),
    ];
    for backup in &cluster.backups {
        let size = backup.bytes.map_or_else(|| "damaged".to_owned(), bytes);
        let note = backup.member.as_deref().or(backup.error.as_deref()).unwrap_or_default();
        let encrypted = if backup.encrypted { " (encrypted)" } else { "" };
        let Backup { time, revision, .. } = backup;
        lines.push(format!("  {time:<24}  {revision:>12}  {size:>10}  {note}{encrypted}"));
    }
    // A range of a single moment is left out.
    let ranges = cluster.restorable.iter().filter(|it| it.from != it.to);
    let first_timeline = ranges.clone().next().map(|range| range.timeline);
    let is_one_timeline = ranges.clone().all(|range| Some(range.timeline) == first_timeline);
    for range in ranges {
        let Restorable { from, to, from_revision, to_revision, timeline, .. } = range;
        let revisions = format!("revisions {from_revision} to {to_revision}");
        let timeline =
            if is_one_timeline { String::new() } else { format!(" in timeline {timeline}") };
        let note = if range.has_uncertain_times { "; some times are uncertain" } else { "" };
        lines.push(format!("  any moment from {from} to {to} ({revisions}){timeline}{note}"));
    }
    lines.push(format!("  last verified: {}", cluster.verified_at.as_deref().unwrap_or("never")));
    lines
}
