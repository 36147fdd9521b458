//! Keeps a working connection to the source for the requests that this member forwards.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::session::{CHECK_TIMEOUT, Failure, Retry, Session, prompt_revision, reconnect, within};
use crate::api::standby::Task;
use crate::api::{Context, Worker};
use crate::source::{Connected, Link, SourceClient, SourceError};

/// How often the connection is checked, unless a request fails. A check takes at least the minimum.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_millis(20);
/// etcd appends an entry to its log for each poll of the auth revision.
const RIGHTS_INTERVAL: Duration = Duration::from_secs(2);
/// Forwarding stops if a change of users is not copied within this time, which takes a snapshot.
const RIGHTS_LAG_MAX: Duration = Duration::from_secs(300);

/// How current this member's users and roles are. The source does not check a forwarded request's
/// caller.
#[derive(Debug, Default)]
struct Rights {
    /// When they were last found usable.
    asked_at: Option<Instant>,
    /// The oldest auth revision of the source that this member lacks, and since when.
    missing: Option<(u64, Instant)>,
}

/// Returns at once if this member forwards nothing.
pub(super) async fn connect(worker: &Worker, urls: &[String]) {
    tokio::select! {
        () = try_each(worker, urls) => {}
        _never = check_renewals(&worker.context.following.link) => {}
    }
}

/// Gives up a connection that only renewals use, if its member no longer responds.
async fn check_renewals(link: &Link) -> Infallible {
    loop {
        sleep(INTERVAL / 4).await;
        if let Some(source) = link.for_renewals().filter(|_| !link.is_connected())
            && within(INTERVAL, &source.url, source.status()).await.is_err()
            && link.renews_at(&source)
        {
            link.set_for_renewals(None);
        }
    }
}

async fn try_each(worker: &Worker, urls: &[String]) {
    let context = &worker.context;
    let mut retry = Retry::default();
    let mut rights = Rights::default();
    let following = &context.following;
    for url in urls.iter().cycle().take_while(|_| context.settings().follow.forward) {
        let Err(mut failure) = keep(worker, url, &mut rights).await;
        // Only the leader stops following: its watch may have the revision that is gone.
        if let Failure::Stop { revision, .. } = failure {
            let why =
                format!("the source {url} cannot continue from the standby's revision {revision}");
            failure = SourceError::Unavailable(why).into();
        }
        let pause = retry.after(context, Task::Forwarding, &failure, urls.len()).pause;
        let has_failed = following.is_failing(Task::Forwarding);
        following.link.suspend(if has_failed { Connected::Failed } else { Connected::Soon });
        if !rights.allow_renewals() {
            following.link.set_for_renewals(None);
        }
        match following.link.for_renewals() {
            // Leases expire sooner than the longest pause ends.
            Some(source) => {
                drop(timeout(pause, following.link.until_given_up(&source, true)).await);
            }
            None => sleep(pause).await,
        }
    }
}

async fn keep(worker: &Worker, url: &str, rights: &mut Rights) -> Result<Infallible, Failure> {
    let context = &worker.context;
    let following = &worker.context.following;
    let source = Arc::new(reconnect(context, url).await?);
    if !rights.allow_renewals() {
        check_rights(context, &source, rights).await?;
    }
    following.link.set_for_renewals(Some(Arc::clone(&source)));
    check_rights(context, &source, rights).await?;
    let given_up = following.link.until_given_up(&source, true);
    Session::verify(worker, SourceClient::clone(&source), given_up).await?;
    following.link.set(Connected::To(Arc::clone(&source)));
    loop {
        following.succeed(Task::Forwarding);
        sleep(INTERVAL_MIN).await;
        let _is_due = timeout(INTERVAL, following.link.suspected.notified()).await;
        check_rights(context, &source, rights).await?;
        prompt_revision(&source).await?;
    }
}

async fn check_rights(
    context: &Context,
    source: &SourceClient,
    rights: &mut Rights,
) -> Result<(), SourceError> {
    let follow = context.settings().follow.clone();
    let has_credentials = follow.login.is_some() || follow.tls.client_cert_file.is_some();
    // Without credentials, a source that has enabled auth refuses the forwarded calls itself.
    let is_needed = has_credentials || !source.reports_auth_revision();
    if !is_needed {
        rights.asked_at = Some(Instant::now());
    } else if rights.asked_at.is_none_or(|at| at.elapsed() > RIGHTS_INTERVAL) {
        let of_source = within(CHECK_TIMEOUT, &source.url, source.auth_status()).await;
        if matches!(of_source, Err(SourceError::Refused(_))) {
            rights.asked_at = None;
        }
        let own = context.replica.status.auth().brief();
        if !rights.are_usable(own, of_source?.unwrap_or_default(), Instant::now()) {
            let why = format!("the users of the source {} are not copied yet", source.url);
            return Err(SourceError::Unavailable(why));
        }
    }
    Ok(())
}

/// Ends the leader's session if its member responds, but applies nothing, as when its disk hangs.
/// Forwarded writes wait for its revisions, so the usual timeouts are too long.
pub(super) async fn detect_hang(session: &Session<'_>) -> Failure {
    loop {
        let before = session.revision();
        sleep(INTERVAL).await;
        let is_idle = || session.revision() == before;
        if session.context.settings().follow.forward
            && is_idle()
            && let Err(error @ SourceError::Unavailable(_)) = prompt_revision(&session.source).await
            && is_idle()
        {
            return error.into();
        }
    }
}

impl Rights {
    /// A source whose disks hang does not report its auth revision, but it still renews leases.
    fn allow_renewals(&self) -> bool {
        let current_at = self.asked_at.map(|at| self.missing.map_or(at, |(_, since)| since));
        current_at.is_some_and(|at| at.elapsed() < RIGHTS_LAG_MAX)
    }

    /// Each pair is whether auth is on, and the auth revision.
    fn are_usable(&mut self, own: (bool, u64), of_source: (bool, u64), now: Instant) -> bool {
        let still_missing = self.missing.filter(|(revision, _since)| own.1 < *revision);
        self.missing = still_missing.or((own.1 < of_source.1).then_some((of_source.1, now)));
        let is_late = self.missing.is_some_and(|(_revision, since)| now - since > RIGHTS_LAG_MAX);
        // Until the standby enables auth too, every client would write with the standby's rights.
        let are_usable = !is_late && (own.0 || !of_source.0);
        self.asked_at = are_usable.then_some(now);
        are_usable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_users_may_be_missing_for_five_minutes_and_enabled_auth_not_at_all() {
        let mut rights = Rights::default();
        let began = Instant::now();
        for (own, of_source, at_s, are_usable) in [
            ((false, 3), (true, 3), 0, false),
            ((true, 3), (true, 4), 10, true),
            ((true, 3), (true, 5), 300, true),
            ((true, 3), (true, 5), 311, false),
            ((true, 4), (true, 5), 312, true),
            ((true, 4), (true, 5), 613, false),
            ((true, 5), (true, 5), 614, true),
        ] {
            let now = began + Duration::from_secs(at_s);
            assert_eq!(rights.are_usable(own, of_source, now), are_usable, "at {at_s} s");
        }
    }
}
