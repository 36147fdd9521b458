//! A standby is a live copy of another cluster, its source, and may forward client requests to it.
//! This file keeps a working connection to the source for those requests, and detects a member of
//! the source that hangs.
//!
//! The source executes a forwarded request with the standby's own credentials, and does not check
//! the original caller. So this member forwards only while its copy of the source's users and roles
//! (the *rights*) is recent.
//!
//! The [`Link`] offers one connection to lease renewals, and one to all other requests. Normally
//! they are the same. But a lease expires if its renewals are delayed, so renewals get a new
//! connection earlier, and keep it after a failed check has taken it from the other requests.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use metastore_domain::role::AuthVersion;
use tokio::time::{Instant, sleep, timeout};

use super::retry::Retry;
use super::session::{
    CHECK_TIMEOUT, Failure, Session, connect_with_last_token, revision_with_timeout, within,
};
use crate::api::standby::Task;
use crate::api::{Context, Worker};
use crate::source::{Link, LinkState, SourceClient, SourceError, Traffic};

/// How often the connection is checked. A request that fails causes an earlier check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between checks of a connection that only lease renewals use.
const RENEWAL_CHECK_PAUSE: Duration = Duration::from_millis(250);
/// The timeout of such a check.
const RENEWAL_CHECK_TIMEOUT: Duration = CHECK_INTERVAL;
/// The shortest pause between two checks, however many requests fail.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// How often the source is asked for its auth status. etcd appends a log entry for each such call.
const RIGHTS_INTERVAL: Duration = Duration::from_secs(2);
/// Forwarding stops if a change of users is not copied within this time. It is long, because each
/// copy requires a snapshot of the source.
const RIGHTS_LAG_MAX: Duration = Duration::from_secs(300);

/// How recent this member's copy of the source's users and roles is.
#[derive(Debug, Default)]
struct Rights {
    /// When a check has last found the copy usable. `None` if the last check found it unusable.
    usable_at: Option<Instant>,
    /// The oldest change at the source that the copy is known to lack.
    missing: Option<MissingChange>,
}

#[derive(Debug, Clone, Copy)]
struct MissingChange {
    auth_revision: u64,
    noticed_at: Instant,
}

/// Keeps this member connected to the source. Returns at once if it forwards nothing.
pub(super) async fn connect(worker: &Worker, urls: &[String]) {
    tokio::select! {
        () = try_each_url(worker, urls) => {}
        _never = check_renewal_connection(&worker.context.following.link) => {}
    }
}

/// Gives up a connection that only renewals use, if its member no longer responds.
async fn check_renewal_connection(link: &Link) -> Infallible {
    loop {
        sleep(RENEWAL_CHECK_PAUSE).await;
        let Some(source) = link.renewal_connection() else { continue };
        // `keep_connection` checks a connection that all requests use.
        if link.is_connected() {
            continue;
        }
        let has_failed = within(RENEWAL_CHECK_TIMEOUT, &source.url, source.status()).await.is_err();
        // Renewals may have moved to another connection during the call.
        if has_failed && link.is_renewal_connection(&source) {
            link.set_renewal_connection(None);
        }
    }
}

/// Uses one member of the source until it fails, and then continues with the next URL.
async fn try_each_url(worker: &Worker, urls: &[String]) {
    let context = &worker.context;
    let following = &context.following;
    let link = &following.link;
    let mut retry = Retry::default();
    let mut rights = Rights::default();
    for url in urls.iter().cycle() {
        if !context.settings().follow.forward {
            return;
        }
        let Err(failure) = keep_connection(worker, url, &mut rights).await;
        let failure = without_stop(failure, url);
        let pause = retry.record_failure(context, Task::Forwarding, &failure, urls.len()).pause;

        // Requests learn whether all members have failed, or another one remains to be tried.
        let has_failed = following.is_failing(Task::Forwarding);
        link.set_keeping_renewals(if has_failed {
            LinkState::Failed
        } else {
            LinkState::Connecting
        });
        if !rights.allow_renewals() {
            link.set_renewal_connection(None);
        }

        match link.renewal_connection() {
            // The pause ends early if renewals lose their connection: leases could expire in it.
            Some(source) => {
                drop(timeout(pause, link.until_given_up(&source, Traffic::Renewals)).await);
            }
            None => sleep(pause).await,
        }
    }
}

/// Turns a reason to stop following, such as a revision that the source has compacted, into an
/// ordinary failure. The leader's watch may already have received that revision, in which case the
/// standby can continue. So only the leader's copying task may stop the standby.
fn without_stop(failure: Failure, url: &str) -> Failure {
    let Failure::Stop { revision, .. } = failure else { return failure };
    let why = format!("the source {url} cannot continue from the standby's revision {revision}");
    SourceError::Unavailable(why).into()
}

/// Connects to the member at `url`, offers the connection to forwarded requests, and checks it
/// until it fails.
async fn keep_connection(
    worker: &Worker,
    url: &str,
    rights: &mut Rights,
) -> Result<Infallible, Failure> {
    let context = &worker.context;
    let link = &context.following.link;
    let source = Arc::new(connect_with_last_token(context, url).await?);

    // Renewals get the connection first. They wait for a check of the rights only if the last check
    // is too old.
    if !rights.allow_renewals() {
        check_rights(context, &source, rights).await?;
    }
    link.set_renewal_connection(Some(Arc::clone(&source)));

    // All other requests require a recent check of the rights, and a verified history. If the
    // rights were just checked above, this call reuses that result.
    check_rights(context, &source, rights).await?;
    let renewals_have_left = link.until_given_up(&source, Traffic::Renewals);
    Session::verify(worker, SourceClient::clone(&source), renewals_have_left).await?;
    link.set(LinkState::Connected(Arc::clone(&source)));

    loop {
        context.following.succeed(Task::Forwarding);
        sleep(CHECK_INTERVAL_MIN).await;
        let _failed_request_or_timeout = timeout(CHECK_INTERVAL, link.suspected.notified()).await;
        check_rights(context, &source, rights).await?;
        // This read only tests whether the member still serves requests.
        revision_with_timeout(&source).await?;
    }
}

/// Fails if this member's users and roles are too old for forwarding. A successful check is valid
/// for [`RIGHTS_INTERVAL`].
async fn check_rights(
    context: &Context,
    source: &SourceClient,
    rights: &mut Rights,
) -> Result<(), SourceError> {
    let follow = context.settings().follow.clone();
    let has_credentials = follow.login.is_some() || follow.tls.client_cert_file.is_some();
    // Without credentials, a source that has enabled auth refuses the forwarded calls itself. The
    // check is still made for a source before etcd 3.5, which does not report its auth revision.
    if !has_credentials && source.reports_auth_revision() {
        rights.usable_at = Some(Instant::now());
        return Ok(());
    }
    if rights.usable_at.is_some_and(|at| at.elapsed() <= RIGHTS_INTERVAL) {
        return Ok(());
    }

    let response = within(CHECK_TIMEOUT, &source.url, source.auth_status()).await;
    // If the source refuses the call, renewals stop too. If it is only unavailable, they continue.
    if matches!(response, Err(SourceError::Refused(_) | SourceError::Unauthorized(_))) {
        rights.usable_at = None;
    }
    // etcd 3.4 reports no status, and is supported only without users.
    let at_source = response?.unwrap_or_default();
    let at_standby = context.replica.status.auth().version();
    let is_usable = rights.record_check(at_standby, at_source, Instant::now());
    if !is_usable {
        let why = format!("the users of the source {} are not copied yet", source.url);
        return Err(SourceError::Unavailable(why));
    }
    Ok(())
}

/// Returns a failure, which ends the leader's session, if the source's member is connected but
/// applies nothing, for example because its disk hangs. Forwarded writes wait until their revisions
/// are copied from that member, so the usual timeouts would be too long.
pub(super) async fn detect_hang(session: &Session<'_>) -> Failure {
    loop {
        let revision_before = session.revision();
        let is_idle = || session.revision() == revision_before;
        sleep(CHECK_INTERVAL).await;
        if !session.context.settings().follow.forward || !is_idle() {
            continue;
        }
        // A revision that arrives during the read shows that the member works.
        if let Err(error @ SourceError::Unavailable(_)) =
            revision_with_timeout(&session.source).await
            && is_idle()
        {
            return error.into();
        }
    }
}

impl Rights {
    /// Whether the copy was current within [`RIGHTS_LAG_MAX`]. Renewals require no new check: a
    /// source whose disks hang does not report its auth status, but it still renews leases.
    fn allow_renewals(&self) -> bool {
        let Some(usable_at) = self.usable_at else { return false };
        let up_to_date_at = match self.missing {
            Some(change) => change.noticed_at,
            None => usable_at,
        };
        up_to_date_at.elapsed() < RIGHTS_LAG_MAX
    }

    /// Compares the auth status of the standby with that of the source, and records the result.
    /// Returns whether the copy is usable.
    fn record_check(
        &mut self,
        at_standby: AuthVersion,
        at_source: AuthVersion,
        now: Instant,
    ) -> bool {
        if self.missing.is_some_and(|change| at_standby.revision >= change.auth_revision) {
            self.missing = None;
        }
        if self.missing.is_none() && at_standby.revision < at_source.revision {
            self.missing =
                Some(MissingChange { auth_revision: at_source.revision, noticed_at: now });
        }

        let is_late = self.missing.is_some_and(|change| now - change.noticed_at > RIGHTS_LAG_MAX);
        // Until the standby enables auth too, every client would write with the standby's rights.
        let lacks_auth = at_source.is_enabled && !at_standby.is_enabled;
        let is_usable = !is_late && !lacks_auth;
        self.usable_at = if is_usable { Some(now) } else { None };
        is_usable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_users_may_be_missing_for_five_minutes_and_enabled_auth_not_at_all() {
        let mut rights = Rights::default();
        let began = Instant::now();
        let on = |revision| AuthVersion { is_enabled: true, revision };
        let off = |revision| AuthVersion { is_enabled: false, revision };
        for (at_standby, at_source, at_s, is_usable) in [
            (off(3), on(3), 0, false),
            (on(3), on(4), 10, true),
            (on(3), on(5), 300, true),
            (on(3), on(5), 311, false),
            (on(4), on(5), 312, true),
            (on(4), on(5), 613, false),
            (on(5), on(5), 614, true),
        ] {
            let now = began + Duration::from_secs(at_s);
            assert_eq!(rights.record_check(at_standby, at_source, now), is_usable, "at {at_s} s");
        }
    }
}
