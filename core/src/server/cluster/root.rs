//! METASTORE_ROOT_PASSWORD: a cluster without the user root gets it, and auth is on before this
//! member serves its first client.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::auth::ROOT;
use metastore_domain::command::{AuthChange, PasswordHash};
use metastore_domain::machine::level::LEVEL_AUTH;
use metastore_settings::Secret;
use tokio::time::sleep;
use tonic::Status;

use crate::api::auth::audit::Actor;
use crate::api::peer::inspection::ROOT_PASSWORD_LOCKS_OUT;
use crate::api::worker::users::Unready;
use crate::api::{AS_MEMBER, Worker, status};

const RETRY: Duration = Duration::from_millis(500);

/// Returns when the user root exists. During an upgrade it returns earlier: the older members serve
/// every client anyway, and the rollout would wait for this one.
pub(crate) async fn ensure(worker: &Arc<Worker>, password: Secret) {
    let status = &worker.context.replica.status;
    if status.is_standby() {
        tracing::info!("METASTORE_ROOT_PASSWORD has no effect while this cluster is a standby");
        if !has_root(worker) {
            tracing::warn!("{ROOT_PASSWORD_LOCKS_OUT}");
        }
        return;
    }
    while !has_root(worker) {
        let why = match worker.check_level(LEVEL_AUTH).await {
            Err(older @ Unready::Older(_)) => {
                tracing::warn!("METASTORE_ROOT_PASSWORD takes effect later: {older}");
                tokio::spawn(add_after_upgrade(Arc::clone(worker), password));
                return status.set_waiting("");
            }
            Err(unknown) => unknown.to_string(),
            Ok(()) => match add(worker, &password).await {
                Ok(()) => break,
                Err(status) => status.message().to_owned(),
            },
        };
        status.set_waiting(&format!("it turns auth on before it serves: {why}"));
        sleep(RETRY).await;
    }
    status.set_waiting("");
    if !status.auth().is_enabled() {
        tracing::warn!(
            "auth is off, and METASTORE_ROOT_PASSWORD has no effect because the user root exists; \
             run: etcdctl auth enable"
        );
    }
}

async fn add_after_upgrade(worker: Arc<Worker>, password: Secret) {
    while worker.check_level(LEVEL_AUTH).await.is_err() || add(&worker, &password).await.is_err() {
        sleep(RETRY).await;
    }
}

fn has_root(worker: &Worker) -> bool {
    worker.context.replica.status.auth().user(ROOT).is_some()
}

async fn add(worker: &Worker, password: &Secret) -> Result<(), Status> {
    worker.linearize().await?;
    if has_root(worker) {
        return Ok(());
    }
    let hash = worker.context.auth.passwords.hash(password.expose().to_owned()).await;
    let password = PasswordHash(hash.map_err(status::password)?);
    worker
        .propose(Command::Auth(AuthChange::AddRoot { password: password.clone() }), AS_MEMBER)
        .await?;
    // All members of a new cluster propose this, each with a salt of its own. One of them wins.
    let tables = worker.context.replica.status.auth();
    if tables.user(ROOT).is_some_and(|root| root.password == Some(password)) {
        let subject = "user 'root', and auth is on".to_owned();
        Actor::local("METASTORE_ROOT_PASSWORD").changes(subject).ended(Ok::<_, Status>(()))?;
    }
    Ok(())
}
