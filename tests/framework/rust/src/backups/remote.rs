//! An object store as the programs get it: a URL and variables.

use std::net::TcpListener;

use crate::eventually::eventually;
use crate::member::{Core, Sidecar, core_binary, sidecar_binary};
use metastore_backups::{Catalog, Location, Repository};

use super::commands::{Ran, Restored, restore, run, temporary, text};
use crate::bucket::LIMIT;

pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";

pub struct Remote {
    pub url: String,
    variables: Vec<(String, String)>,
    /// In place of the clouds' metadata services. No program may connect to it.
    metadata: TcpListener,
}

impl Remote {
    pub fn new(url: &str, own: &[(&str, &str)]) -> Self {
        let metadata = TcpListener::bind("127.0.0.1:0").unwrap();
        metadata.set_nonblocking(true).unwrap();
        let address = metadata.local_addr().unwrap().to_string();
        let endpoint = format!("http://{address}");
        let common = [
            ("METASTORE_BACKUP_URL", url),
            ("METASTORE_BACKUP_LOG_INTERVAL", "200ms"),
            ("AWS_METADATA_ENDPOINT", &endpoint),
            ("AZURE_MSI_ENDPOINT", &endpoint),
            ("GCE_METADATA_HOST", &address),
            ("GCE_METADATA_IP", &address),
            ("NO_PROXY", "127.0.0.1"),
        ];
        // An empty variable counts as not set. So a developer's own account is never used.
        let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
        let of_cloud =
            |name: &String| ["AWS_", "AZURE_", "GOOGLE_"].iter().any(|it| name.starts_with(it));
        let cleared = names.filter(of_cloud).map(|name| (name, String::new()));
        let given = common.iter().chain(own).map(|(name, value)| ((*name).into(), (*value).into()));
        Self { url: url.to_owned(), variables: cleared.chain(given).collect(), metadata }
    }

    pub fn s3(address: &str, more: &[(&str, &str)]) -> Self {
        let own = [
            ("AWS_ENDPOINT", &*format!("http://{address}")),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ];
        Self::new("s3://bucket/some/prefix", &[&own, more].concat())
    }

    pub fn variables<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let own = self.variables.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        own.chain(more.iter().copied()).collect()
    }

    pub fn repository(&self) -> Repository {
        Repository::open_with(&Location::parse(&self.url).unwrap(), self.variables.clone()).unwrap()
    }

    pub async fn sidecar(&self, core: &Core, more: &[(&str, &str)]) -> Sidecar {
        Sidecar::start(core, &self.variables(more)).await
    }

    /// A command of the sidecar, beside `core`.
    pub async fn command(&self, core: &Core, arguments: &[&str]) -> Ran {
        let variables = self.variables(&[("METASTORE_DATA_DIR", text(core.data()))]);
        run(&sidecar_binary(), arguments, &variables).await
    }

    pub async fn restore(&self, arguments: &[&str]) -> Restored {
        restore(&self.url, arguments, &self.variables(&[])).await
    }

    /// `metastore-core restore` or `verify`, into a directory that is removed again.
    pub async fn attempt(&self, command: &str, source: &str, more: &[&str]) -> Ran {
        let directory = temporary();
        let option = if command == "verify" { "--scratch" } else { "--data-dir" };
        let arguments = [command, source, option, text(directory.path())];
        run(&core_binary(), &[&arguments, more].concat(), &self.variables(&[])).await
    }

    /// Of the cluster with the newest backup. Empty if it cannot be listed.
    pub async fn catalog(&self) -> Catalog {
        let repository = self.repository();
        let read =
            tokio::task::spawn_blocking(move || repository.archives_with_backups()?[0].catalog());
        read.await.unwrap().unwrap_or_default()
    }

    pub async fn wait_until(&self, what: &str, holds: impl Fn(&Catalog) -> bool) {
        eventually(what, LIMIT, async || {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            holds(&self.catalog().await).then_some(())
        })
        .await;
    }

    /// Waits until the newest timeline has this revision.
    pub async fn has(&self, revision: i64) {
        let has = |it: &Catalog| it.spans().last().is_some_and(|it| it.last_revision >= revision);
        self.wait_until(&format!("revision {revision} is stored"), has).await;
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        let was_asked = self.metadata.accept().is_ok();
        assert!(!was_asked || std::thread::panicking(), "a program has asked for credentials");
    }
}

/// Waits for a warning with all `parts`, or with `[]` for none about backups.
pub async fn warning(sidecar: &Sidecar, parts: &[&str]) {
    eventually(&format!("the sidecar warns of {parts:?}"), LIMIT, async || {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let report = report(sidecar).await;
        let mut all = report["warnings"].as_array().unwrap().iter().filter_map(|it| it.as_str());
        let is_found = match parts {
            [] => !all.any(|text| text.contains("s3://")),
            _ => all.any(|text| parts.iter().all(|part| text.contains(part))),
        };
        is_found.then_some(())
    })
    .await;
}

pub async fn report(sidecar: &Sidecar) -> serde_json::Value {
    eventually("the sidecar has a report", LIMIT, async || {
        serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()
    })
    .await
}
