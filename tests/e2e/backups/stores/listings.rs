//! An object store whose listings may be incomplete.

use metastore_tests::member::{Core, core_binary};

use super::mock::{Fault, Mock};
use super::remote::{Remote, warning};
use crate::harness::{run, text};

const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";
const SAME_TOKEN: &str =
    "<IsTruncated>true</IsTruncated><NextContinuationToken>1</NextContinuationToken>";
const NO_TOKEN: &str = "contains no continuation token";

#[tokio::test]
async fn restore_verify_and_undo_refuse_a_listing_that_may_be_incomplete() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let core = Core::start().await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    remote.has(1).await;
    for key in ["a", "b", "c"] {
        remote.has(core.client().set(key, "1").await).await;
    }
    sidecar.process().kill();
    for (fault, reason) in [
        (Fault::CutsListing("log", TRUNCATED), NO_TOKEN),
        (Fault::CutsListing("backups", "<NextMarker>x</NextMarker>"), NO_TOKEN),
        (Fault::CutsListing("log", SAME_TOKEN), "the same page again"),
        (
            Fault::ReplacesListing("log", "<Error><Code>InternalError</Code></Error>"),
            "not a listing",
        ),
        (Fault::ReplacesListing("log", "<html><body>Log in</body></html>"), "not a listing"),
    ] {
        mock.set(fault);
        for command in ["restore", "verify"] {
            remote.attempt(command, &remote.url, &[]).await.assert_refused(69, &[reason]);
        }
        let variables = remote.variables(&[("METASTORE_DATA_DIR", text(core.data()))]);
        let undo = ["undo", "a", "--from", &remote.url];
        run(&core_binary(), &undo, &variables).await.assert_refused(69, &[reason]);
    }
    mock.set(Fault::None);
    assert_eq!(remote.restore(&[]).await.core.client().value("c").await, "1");
}

/// The files of the backups that it does not see would count as garbage.
#[tokio::test]
async fn retention_deletes_nothing_after_a_listing_that_may_be_incomplete() {
    let mock = Mock::start();
    let remote = Remote::s3(&mock.address, &[]);
    let core = Core::start().await;
    let sidecar = remote.sidecar(&core, &[("METASTORE_BACKUP_INTERVAL", "1s")]).await;
    remote.has(core.client().set("a", "1").await).await;
    let document = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    mock.set(Fault::ReplacesListing("backups", document));
    warning(&sidecar, &[NO_TOKEN]).await;
    drop(sidecar);
    mock.set(Fault::None);
    assert_eq!(remote.restore(&[]).await.core.client().value("a").await, "1");
}
