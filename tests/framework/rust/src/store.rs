//! A store to test: a core started for the test, or any server that speaks etcd's API.
//!
//! `METASTORE_TESTS_ENDPOINT=http://…` names such a server, and the same tests run against it. They
//! use it one after the other. Each begins with an empty key space, at any revision.

use crate::client::Client;
use crate::lock::Lock;
use crate::member::Core;
use crate::skip::skip;

const ENDPOINT: &str = "METASTORE_TESTS_ENDPOINT";

#[derive(Debug)]
pub struct Store {
    pub client: Client,
    /// The process; `None` for a server that `METASTORE_TESTS_ENDPOINT` names.
    pub core: Option<Core>,
    /// `host:port`.
    pub address: String,
    _guard: Option<Lock>,
}

impl Store {
    pub async fn start() -> Self {
        Self::start_with(&[]).await
    }

    /// The same, with these environment variables. A server that is running already does not get
    /// them.
    pub async fn start_with(variables: &[(&str, &str)]) -> Self {
        match std::env::var(ENDPOINT) {
            Ok(url) => Self::external(&url).await,
            Err(_unset) => {
                let core = Core::start_with(variables).await;
                let client = core.client();
                let address = core.address();
                Self { client, core: Some(core), address, _guard: None }
            }
        }
    }

    async fn external(url: &str) -> Self {
        let guard = Lock::take("endpoint");
        let client = Client::new(url);
        client.wipe().await;
        let address = url.trim_start_matches("http://").to_owned();
        Self { client, core: None, address, _guard: Some(guard) }
    }

    /// Whether the test started this store. If not, reports the test of `what` as skipped.
    pub fn is_ours(&self, what: &str) -> bool {
        self.own_core(what).is_some()
    }

    /// The process, if the test started it. If not, reports the test of `what` as skipped.
    pub fn own_core(&self, what: &str) -> Option<&Core> {
        if self.core.is_none() {
            skip(&format!("not on {}: {what}", self.address));
        }
        self.core.as_ref()
    }
}
