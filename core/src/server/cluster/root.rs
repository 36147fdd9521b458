//! Implements `METASTORE_ROOT_PASSWORD`. If the cluster has no user root, this member creates that
//! user and enables auth before it serves its first client.

use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::auth::ROOT;
use metastore_domain::command::{AuthChange, PasswordHash};
use metastore_settings::Secret;
use tokio::time::sleep;
use tonic::Status;

use crate::api::auth::audit::Actor;
use crate::api::{AS_MEMBER, Worker, status};

const RETRY: Duration = Duration::from_millis(500);

/// Creates the user root unless it exists, and waits until that has succeeded. It does nothing in a
/// standby, which copies its users from another cluster.
pub(crate) async fn ensure(worker: &Worker, password: Secret) {
    let member_status = &worker.context.replica.status;
    if member_status.is_standby() {
        tracing::info!("METASTORE_ROOT_PASSWORD has no effect while this cluster is a standby");
        return;
    }
    while !has_root(worker) {
        let why = match worker.check_first_user().await {
            Err(refused) => refused.to_string(),
            Ok(()) => match add_root(worker, &password).await {
                Ok(()) => break,
                Err(error) => error.message().to_owned(),
            },
        };
        member_status.set_waiting(&format!("it turns auth on before it serves: {why}"));
        sleep(RETRY).await;
    }
    member_status.clear_waiting();
    if !member_status.auth().is_enabled() {
        tracing::warn!(
            "auth is off, and METASTORE_ROOT_PASSWORD has no effect because the user root exists; \
             run: etcdctl auth enable"
        );
    }
}

fn has_root(worker: &Worker) -> bool {
    worker.context.replica.status.auth().user(ROOT).is_some()
}

/// Proposes to create the user root and to enable auth, unless the user exists already.
async fn add_root(worker: &Worker, password: &Secret) -> Result<(), Status> {
    worker.linearize().await?;
    if has_root(worker) {
        return Ok(());
    }
    let hash = worker.context.auth.passwords.hash(password.expose().to_owned()).await;
    let password = PasswordHash(hash.map_err(status::password)?);
    worker
        .propose(Command::Auth(AuthChange::AddRoot { password: password.clone() }), AS_MEMBER)
        .await?;
    // All members of a new cluster propose this change, each with a different salt. Only the member
    // whose hash was stored writes the audit record.
    let tables = worker.context.replica.status.auth();
    if tables.user(ROOT).is_some_and(|root| root.password == Some(password)) {
        let subject = "user 'root', and auth is on".to_owned();
        Actor::local("METASTORE_ROOT_PASSWORD")
            .begin_change(subject)
            .finish(Ok::<_, Status>(()))?;
    }
    Ok(())
}
