//! Copies the users and roles of a source cluster into its standby, which is a live copy of that
//! cluster.
//!
//! Their changes produce no watch event, and only a snapshot contains the password hashes. So the
//! standby's leader polls the source's auth revision, and downloads a snapshot when that revision
//! has changed.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::auth::Tables;
use metastore_domain::command::Follow;
use metastore_domain::lease::Leases;
use tokio::time::Instant;

use super::session::{Failure, Session};
use crate::disk::faults::io_fault;
use crate::disk::unnamed;
use crate::replica::Scratch;
use crate::restore::StateSize;
use crate::store::directory::Name;
use crate::store::etcd::read::{self, Bolt};

/// The time between polls. It is not shorter because etcd appends a log entry for each poll.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a snapshot is at least this many times the duration of its download.
const PAUSE_FACTOR: u32 = 4;

/// Runs one round, and returns the pause before the next.
pub(super) async fn copy(session: &Session<'_>) -> Result<Duration, Failure> {
    let status = &session.context.replica.status;
    let own = Arc::clone(&status.auth());
    let at_source = session.source.auth_status().await?;
    let is_current = match at_source {
        Some(at_source) => at_source == own.version(),
        // etcd 3.4 reports no auth status, and is supported only without users and roles.
        None => own.users().next().is_none() && own.roles().next().is_none(),
    };
    if is_current {
        return Ok(INTERVAL);
    }
    let own_auth_revision = own.switch().revision;
    if at_source.is_some_and(|at_source| at_source.revision < own_auth_revision) {
        let url = &session.source.url;
        return Err(Failure::Local(format!(
            "the source {url} has older users than the standby, so it was probably restored; {}",
            crate::api::standby::NEW_COPY
        )));
    }
    let began = Instant::now();
    let (tables, _leases) = download(session).await?;
    let pause = INTERVAL.max(PAUSE_FACTOR * began.elapsed());
    replace(session, &tables).await?;
    Ok(pause)
}

/// Replaces the standby's users and roles with those in `tables`.
pub(super) async fn replace(session: &Session<'_>, tables: &Tables) -> Result<(), Failure> {
    let own = Arc::clone(&session.context.replica.status.auth());
    let copied = tables.version();
    if own.version() == copied {
        return Ok(());
    }
    session.propose(Follow::Users(Box::new(own.difference(tables)))).await?;
    tracing::info!(
        auth_revision = copied.revision,
        is_enabled = copied.is_enabled,
        "the standby has copied the source's users and roles"
    );
    Ok(())
}

/// Downloads a snapshot of the source into a temporary file, and returns its auth tables and its
/// leases.
pub(super) async fn download(session: &Session<'_>) -> Result<(Tables, Leases), Failure> {
    let replica = &session.context.replica;
    let source_url = session.source.url.clone();
    let download = session.source.snapshot().await?;
    let mut space = Scratch::new(Arc::clone(&replica.quota), Arc::clone(&replica.status));
    space.reserve(download.bytes).map_err(|_left| {
        Failure::Local(
            "the disk has no space for a snapshot of the source, which contains its changed users; \
             expand the volume"
                .to_owned(),
        )
    })?;
    let directory = session.context.settings().member.data_dir.join(Name::State);
    let file =
        unnamed::create(&directory).map_err(|error| io_fault(&directory, "write", &error))?;
    let len = download.save(&file, &directory, &|_done| {}).await?;
    let memory_limit = replica.status.state().memory_limit;
    let reading = tokio::task::spawn_blocking(move || {
        // Keep the disk space reserved until the file has been read.
        let _space = space;
        read::check_hash(&file, len, &source_url)?;
        let bolt = Bolt::open(&file, len, &source_url)?;
        StateSize::of_etcd(&bolt)?.check_fits(memory_limit)?;
        Ok::<_, Fault>((read::users(&bolt)?, read::leases(&bolt)?))
    });
    Ok(reading.await.map_err(|error| Fault::system(error.to_string()))??)
}
