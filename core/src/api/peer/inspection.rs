//! Builds one member's report for `take-over --check`.
//!
//! A standby is a live copy of another cluster, its source. A take-over makes the standby writable
//! in place of the source. The check asks every member of the standby
//! (`server/standby/take_over/warnings.rs`) for its limits, for the writes that it has forwarded to
//! the source, and for warnings and obstacles in its settings.

use std::time::Duration;

use futures_util::future::join_all;
use metastore_domain::auth::{ROOT, Tables};
use metastore_messages::peer::{InspectRequest, Inspection};
use metastore_settings::Settings;
use tokio::time::timeout;

use crate::api::standby::NO_URLS;
use crate::api::worker::context::Context;
use crate::clock;
use crate::source::{Access, SourceClient};

/// The timeout for a connection to a member of the source, with its login and one read.
pub const TRY_TIMEOUT: Duration = Duration::from_secs(5);

const ROOT_PASSWORD_LOCKS_OUT: &str = "METASTORE_ROOT_PASSWORD is set, and the source has no user \
    root, so the first restart after a take-over would turn auth on, and lock out every client \
    that does not log in; remove the setting, or set auth.rbac.create=false in the chart";

const IS_OPEN: &str = "it serves every caller without a credential, although it presents a \
    certificate to the source, because METASTORE_ALLOW_UNAUTHENTICATED is set";

/// Returns this member's report. This connects to every configured URL of the source.
pub async fn of_member(context: &Context, request: &InspectRequest) -> Inspection {
    let settings = context.settings().clone();
    let status = &context.replica.status;
    let mut warnings = Vec::new();
    if let Some(why) = find_source_problem(context, &settings, &request.source_voters).await {
        warnings.push(format!("it could not continue a take-over: {why}"));
    }
    let forwarded = context.following.forwarded.lock().record(clock::monotonic_ms());
    warnings.extend(login_warnings(&settings, &status.auth()));
    let mut obstacles = Vec::new();
    if !status.auth().is_enabled() && settings.listens_more_openly_than_source() {
        match settings.open_standby_finding() {
            // A primary refuses nobody for the sake of a source, so a take-over would open it.
            Some(finding) => obstacles.push(finding.to_string()),
            None => warnings.push(IS_OPEN.to_owned()),
        }
    }
    if settings.auth.root_password.is_some() && status.auth().user(ROOT).is_none() {
        obstacles.push(ROOT_PASSWORD_LOCKS_OUT.to_owned());
    }
    Inspection {
        obstacles,
        warnings,
        forwards: settings.follow.forward,
        quota_bytes: status.quota_bytes(),
        max_request_bytes: settings.limits.max_request_bytes as u64,
        max_txn_ops: settings.limits.max_txn_ops as u64,
        forwarded_after: forwarded.after,
        // This is a bitmap of the source's revisions that this member's forwarded writes caused.
        forwarded: forwarded.words.into_iter().collect(),
        unanswered_keys: forwarded.unanswered.into_iter().collect(),
        forwarded_age_ms: forwarded.age_ms,
    }
}

/// Tests whether this member's own settings let it reach all `voters` of the source. Returns the
/// reason if they do not, and `None` if they do or if this cluster is not a standby.
async fn find_source_problem(
    context: &Context,
    settings: &Settings,
    voters: &[u64],
) -> Option<String> {
    let urls = &settings.follow.urls;
    if urls.is_empty() {
        return Some(NO_URLS.to_owned());
    }
    let source_cluster_id = context.replica.status.standby()?.source_cluster_id;
    let access = Access::of(settings);
    let try_url = async |url: &String| {
        let connecting = async {
            let client = SourceClient::connect(url, &access).await?;
            client.check_supported()?;
            client.revision().await.map(|_revision| client)
        };
        match timeout(TRY_TIMEOUT, connecting).await {
            Ok(Ok(client)) if client.cluster_id == source_cluster_id => Ok(client.member_id),
            Ok(Ok(_other)) => Err(format!("{url} in METASTORE_FOLLOW leads to another cluster")),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_late) => Err(format!("the source {url} does not respond")),
        }
    };
    // Each URL yields the id of the member that answers there, or the reason for its failure.
    let outcomes = join_all(urls.iter().map(try_url)).await;
    let unreached_voter = voters.iter().find(|id| !outcomes.contains(&Ok(**id)));
    // A URL may fail if the others lead to all voters. At least one must work even if `voters` is
    // empty.
    if unreached_voter.is_none() && outcomes.iter().any(Result::is_ok) {
        return None;
    }
    if let Some(failure) = outcomes.into_iter().find_map(Result::err) {
        return Some(failure);
    }
    unreached_voter.map(|id| format!("METASTORE_FOLLOW lacks a URL of the source's member {id:x}"))
}

/// Returns a warning for each setting that would make this member refuse clients that the source
/// accepts. `users` are the users that were copied from the source.
fn login_warnings(settings: &Settings, users: &Tables) -> impl Iterator<Item = String> + use<> {
    let tls = &settings.tls.client;
    let follow = &settings.follow;
    let has_certificate = follow.tls.client_cert_file.is_some();
    let requires_certificates = tls.serves_tls
        && (tls.trusted_ca_file.is_some() || (tls.client_cert_auth && !tls.auto_tls));
    // Clients of the source probably log in with certificates if the standby itself does so, or if
    // it needs a certificate and some user has no password.
    let has_certificate_users = has_certificate
        && (follow.login.is_none() || users.users().any(|(_, user)| user.password.is_none()));
    let cannot_sign_tokens = settings.auth.jwt.as_ref().is_some_and(|jwt| jwt.priv_key.is_none());
    let conditions_and_warnings = [
        (
            requires_certificates && !has_certificate && !follow.urls.is_empty(),
            "it requires a client certificate, and the source does not; give every client one, or \
             remove METASTORE_TRUSTED_CA_FILE and METASTORE_CLIENT_CERT_AUTH",
        ),
        (
            users.is_enabled() && has_certificate_users && !tls.client_cert_auth,
            "the source takes user names from client certificates, and this member does not; set \
             METASTORE_CLIENT_CERT_AUTH=true",
        ),
        (
            users.is_enabled() && cannot_sign_tokens,
            "METASTORE_AUTH_TOKEN has no priv-key, so no client can log in with a password there",
        ),
    ];
    conditions_and_warnings.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned())
}
