//! A core that gives scripted responses, for tests.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::{Arc, Mutex};

use metastore_messages::admin::{
    ConfigureResponse, Consensus, Disk, History, Liveness, ObserveRequest, ObserveResponse, Phase,
    Process, Role, Setting, TimeMark,
};
use tokio::sync::{Notify, mpsc};

use crate::admin::client::{CoreClient, CoreError};

/// The number of recorded calls that a test may leave unread before the next call panics.
const CALLS_MAX: usize = 64;

type Script<T> = Mutex<VecDeque<Result<T, CoreError>>>;

/// Returns the scripted responses in order. When a script is exhausted, its calls never return.
#[derive(Default)]
pub(crate) struct FakeCore {
    observations: Script<ObserveResponse>,
    compactions: Script<i64>,
    metrics: Script<String>,
    compact_calls: Mutex<Option<mpsc::Sender<i64>>>,
    configurations: Script<ConfigureResponse>,
    configure_calls: Mutex<Option<mpsc::Sender<Vec<Setting>>>>,
    disconnected: Notify,
}

impl FakeCore {
    pub(crate) fn will_observe(
        &self,
        responses: impl IntoIterator<Item = Result<ObserveResponse, CoreError>>,
    ) {
        self.observations.lock().unwrap().extend(responses);
    }

    pub(crate) fn will_return_metrics(
        &self,
        responses: impl IntoIterator<Item = Result<String, CoreError>>,
    ) {
        self.metrics.lock().unwrap().extend(responses);
    }

    /// Scripts the responses to `compact`. Returns a receiver of the requested revisions.
    pub(crate) fn will_compact(
        &self,
        responses: impl IntoIterator<Item = Result<i64, CoreError>>,
    ) -> mpsc::Receiver<i64> {
        self.compactions.lock().unwrap().extend(responses);
        let (sender, receiver) = mpsc::channel(CALLS_MAX);
        *self.compact_calls.lock().unwrap() = Some(sender);
        receiver
    }

    /// Scripts the responses to `configure`. Returns a receiver of the settings that the sidecar
    /// sends.
    pub(crate) fn will_configure(
        &self,
        responses: impl IntoIterator<Item = Result<ConfigureResponse, CoreError>>,
    ) -> mpsc::Receiver<Vec<Setting>> {
        self.configurations.lock().unwrap().extend(responses);
        let (sender, receiver) = mpsc::channel(CALLS_MAX);
        *self.configure_calls.lock().unwrap() = Some(sender);
        receiver
    }

    /// Ends the connection.
    pub(crate) fn disconnect(&self) {
        self.disconnected.notify_one();
    }
}

async fn next<T>(script: &Script<T>) -> Result<T, CoreError> {
    let response = script.lock().unwrap().pop_front();
    match response {
        Some(response) => response,
        None => pending().await,
    }
}

impl CoreClient for Arc<FakeCore> {
    async fn observe(&self, _request: ObserveRequest) -> Result<ObserveResponse, CoreError> {
        next(&self.observations).await
    }

    async fn compact(&self, revision: i64) -> Result<i64, CoreError> {
        if let Some(sender) = &*self.compact_calls.lock().unwrap() {
            sender.try_send(revision).unwrap();
        }
        next(&self.compactions).await
    }

    async fn configure(&self, settings: Vec<Setting>) -> Result<ConfigureResponse, CoreError> {
        if let Some(sender) = &*self.configure_calls.lock().unwrap() {
            sender.try_send(settings).unwrap();
        }
        next(&self.configurations).await
    }

    async fn metrics(&self) -> Result<String, CoreError> {
        next(&self.metrics).await
    }

    async fn disconnected(&self) {
        self.disconnected.notified().await;
    }
}

/// The response of a healthy leader: 5000 revisions, none compacted, one time mark.
pub(crate) fn serving() -> ObserveResponse {
    ObserveResponse {
        process: Some(Process {
            boot_id: 1,
            version: "0.1.0".to_owned(),
            phase: Phase::Serving.into(),
            ..Process::default()
        }),
        consensus: Some(Consensus {
            member_id: 7,
            role: Role::Leader.into(),
            leader_id: 7,
            ..Consensus::default()
        }),
        history: Some(History {
            revision: 5000,
            compacted_revision: 0,
            marks: vec![TimeMark { unix_ms: 1_000, revision: 3000 }],
            keys: 10,
            now_ms: 61_000,
        }),
        disk: Some(Disk { writable: true, ..Disk::default() }),
        liveness: Some(Liveness { local_read_ok: true, ..Liveness::default() }),
        ..ObserveResponse::default()
    }
}
