use tokio::sync::mpsc;
use tokio::time::Instant;

use super::*;
use crate::admin::fake_core::{FakeCore, serving};

fn setting(name: &str, text: &str) -> Setting {
    Setting { name: name.to_owned(), text: text.to_owned() }
}

/// The task beside a core that gives these responses.
struct Bench {
    observe: watch::Sender<Observation>,
    want: watch::Sender<Option<CoreVariables>>,
    findings: watch::Receiver<Arc<[String]>>,
    calls: mpsc::Receiver<Vec<Setting>>,
    metrics: CoreSettingsMetrics,
}

impl Bench {
    fn start(responses: impl IntoIterator<Item = Result<ConfigureResponse, CoreError>>) -> Self {
        let core = Arc::new(FakeCore::default());
        let calls = core.will_configure(responses);
        let (observe, observed) = watch::channel(Observation::default());
        let (want, wanted) = watch::channel(None);
        let (publish, findings) = watch::channel(Arc::from([]));
        let metrics = CoreSettingsMetrics::default();
        let task = CoreSettings { core, observed, wanted, publish, metrics: metrics.clone() };
        tokio::spawn(task.run());
        Self { observe, want, findings, calls, metrics }
    }

    fn observe_boot(&self, boot_id: u64) {
        let mut response = serving();
        response.process.as_mut().unwrap().boot_id = boot_id;
        self.observe
            .send_modify(|observation| observation.record_response(response, Instant::now()));
    }

    fn wants(&self, content: &str) {
        self.want.send_replace(Some(variables_for_core(content)));
    }

    async fn next_findings(&mut self) -> Vec<String> {
        self.findings.changed().await.unwrap();
        self.findings.borrow_and_update().to_vec()
    }
}

#[test]
fn core_gets_its_variables_of_the_file_and_no_others() {
    let content = "METASTORE_RATE_LIMITS=Put=5\nMETASTORE_KEEP_REVISIONS=7\n\
                   METASTORE_LOG_LEVEL='debug'\nMETASTORE_MAX_TXN_OPS=\n";
    let expected =
        [setting("METASTORE_LOG_LEVEL", "debug"), setting("METASTORE_RATE_LIMITS", "Put=5")];
    assert_eq!(*variables_for_core(content), expected);
    assert_eq!(*variables_for_core(""), []);
}

#[tokio::test(start_paused = true)]
async fn each_core_gets_the_settings_once() {
    let applied = || Ok(ConfigureResponse::default());
    let mut bench = Bench::start([applied(), applied(), applied()]);
    let level = |text: &str| vec![setting("METASTORE_LOG_LEVEL", text)];
    bench.wants("METASTORE_LOG_LEVEL=warn");
    bench.observe_boot(0);
    bench.observe_boot(7);
    assert_eq!(bench.calls.recv().await.unwrap(), level("warn"));
    bench.observe_boot(7);
    bench.observe_boot(8);
    assert_eq!(bench.calls.recv().await.unwrap(), level("warn"));
    bench.wants("METASTORE_LOG_LEVEL=warn");
    bench.wants("METASTORE_LOG_LEVEL=debug");
    assert_eq!(bench.calls.recv().await.unwrap(), level("debug"));
    tokio::task::yield_now().await;
    assert!(bench.calls.try_recv().is_err(), "nothing has changed since");
}

#[tokio::test(start_paused = true)]
async fn without_a_file_core_keeps_what_it_has() {
    let mut bench = Bench::start([Ok(ConfigureResponse::default())]);
    bench.observe_boot(7);
    sleep(Duration::from_secs(60)).await;
    assert!(bench.calls.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_core_that_is_not_ready_is_asked_again() {
    let refused = |code| Err(CoreError::Refused { code, message: "wait".to_owned() });
    let silent = || Err(CoreError::Silent(CONFIGURE));
    const CONFIGURE: Duration = Duration::from_secs(10);
    let mut bench =
        Bench::start([refused(Code::Unavailable), silent(), silent(), Ok(<_>::default())]);
    bench.wants("METASTORE_LOG_LEVEL=warn");
    bench.observe_boot(7);
    let yet = "core has not applied its settings yet: no response within 10s";
    assert_eq!(bench.next_findings().await, [yet]);
    assert_eq!(bench.metrics.applied.get(), 0);
    assert_eq!(bench.next_findings().await, [""; 0]);
    assert_eq!(bench.metrics.applied.get(), 1);
    assert_eq!(bench.calls.len(), 4);
}

#[test]
fn a_setting_that_is_not_effective_has_its_reason() {
    let settings =
        [setting("METASTORE_LOG_LEVEL", "debug"), setting("METASTORE_RATE_LIMITS", "Put=5")];
    let in_force =
        vec![setting("METASTORE_LOG_LEVEL", "info"), setting("METASTORE_RATE_LIMITS", "Put=5")];
    let applied = ConfigureResponse {
        at_next_start: vec!["METASTORE_NAME".to_owned()],
        in_force: in_force.clone(),
        ..ConfigureResponse::default()
    };
    assert_eq!(
        warnings_of(&settings, &applied),
        [
            "METASTORE_NAME has changed: the new value takes effect at core's next start",
            "METASTORE_LOG_LEVEL of METASTORE_ENV_FILE has no effect: core's own environment sets it",
        ]
    );
    let errors = vec!["METASTORE_RATE_LIMITS=\"\u{1b}\": wrong".to_owned()];
    let refused = ConfigureResponse { mistakes: errors, in_force, ..ConfigureResponse::default() };
    let expected = "core keeps its old settings: METASTORE_RATE_LIMITS=\"\\u{1b}\": wrong";
    assert_eq!(warnings_of(&settings, &refused), [expected]);
}
