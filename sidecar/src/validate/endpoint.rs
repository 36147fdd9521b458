//! Checks whether the object store for backups responds, and whether its clock agrees with this
//! host's.
//!
//! Only the command `validate` runs this check. It yields warnings and never errors, because a pod
//! can start without its object store.

use std::time::Duration;

use metastore_backups::Repository;
use metastore_settings::{Finding, Settings};

use crate::backup::state::skew_warning;

const URL: &str = "METASTORE_BACKUP_URL";
/// Includes the time to fetch credentials, and the retries of a request.
const DEADLINE: Duration = Duration::from_secs(10);

/// Lists the backups in the object store, blocking for up to 10 seconds. Returns nothing if the
/// backup URL is a local directory or the store's variables are unusable, because `machine.rs`
/// checks those cases.
pub fn warnings(settings: &Settings) -> Vec<Finding> {
    let remote = settings.backup.url.as_ref().filter(|it| it.directory().is_none());
    let Some(repository) = remote.and_then(|it| Repository::open(it).ok()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    if let Err(error) = repository.run_with_timeout(DEADLINE, Repository::archives) {
        let remedy =
            "check the endpoint, the bucket and the credentials; no backup is made meanwhile";
        warnings.push(settings.finding(URL, error.message, remedy));
    }
    // Compare the clocks even after a failure: an error response also contains the store's time,
    // and a wrong clock may have caused the error.
    if let Some((reason, remedy)) = skew_warning(repository.clocks().now().skew_ms) {
        warnings.push(settings.finding(URL, reason, remedy));
    }
    warnings
}
