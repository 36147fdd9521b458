//! Which names the ports without users show, and that names stay text.

use metastore_tests::client::gateway::Gateway;
use metastore_tests::client::http;
use metastore_tests::client::requests::{prefix, put};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::enable_auth;

use crate::harness::{DEPTH, LIMIT, NAMED, OFTEN, group, inspect, measured, usage};
use crate::quotas::{QUOTAS, assert_full, used};

/// The bodies of all paths that need no user, once each of them satisfies `test`.
async fn public(core: &Core, sidecar: &Sidecar, test: impl Fn(&str) -> bool) -> Vec<String> {
    let of_sidecar = ["/metrics", "/?format=html", "/?format=text", "/report.json"];
    let paths = of_sidecar.map(|path| (sidecar.address(), path));
    let mut bodies = Vec::new();
    for (address, path) in [(core.address(), "/metrics")].into_iter().chain(paths) {
        let passes = async || {
            let response = http::get(&address, path).await.unwrap();
            (response.status == 200 && test(&response.body)).then_some(response.body)
        };
        bodies.push(eventually(&format!("{path} shows the expected names"), LIMIT, passes).await);
    }
    bodies
}

#[tokio::test]
async fn by_default_no_port_without_users_shows_a_prefix() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{QUOTAS}=/zoo/=9keys,/logins/=1keys\n")).unwrap();
    let variables = [OFTEN, ("METASTORE_ENV_FILE", file.path().to_str().unwrap())];
    let core = Core::start_with(&variables).await;
    let sidecar = Sidecar::start(&core, &variables).await;
    let client = core.client();
    client.set("/logins/token/user", "ann").await;
    until_page_shows(&sidecar, "Quota exceeded").await;
    assert_full(client.put(put("/logins/other/user", "bob")).await);
    client.range(prefix("/logins/token/")).await.unwrap();
    assert_eq!(measured(&core).await.prefixes[0].name, "/logins/");
    // An error quotes the setting.
    std::fs::write(file.path(), format!("{QUOTAS}=/logins/=many\n")).unwrap();
    until_page_shows(&sidecar, "not applied").await;

    let mut bodies = public(&core, &sidecar, |it| it.contains("prefix 2")).await;
    bodies.push(sidecar.probe("/health").await.body);
    assert!(!bodies.concat().contains("/logins"), "{bodies:?}");
    assert_eq!(used(&core, "prefix 2", false).await[0], 1);
    assert!(sidecar.output().contains("/logins/=many"));
}

async fn until_page_shows(sidecar: &Sidecar, text: &str) {
    let shows = async || sidecar.probe("/report.json").await.body.contains(text).then_some(());
    eventually(text, LIMIT, shows).await;
}

#[tokio::test]
async fn a_quota_is_named_only_within_the_depth_and_its_events_follow() {
    let quotas = (QUOTAS, "/level1/level2/level3=9keys,/level1/level2/=0keys");
    let core = Core::start_with(&[(DEPTH, "auto"), quotas, ("METASTORE_BCRYPT_COST", "4")]).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    used(&core, "prefix 1", false).await;
    used(&core, "/level1/level2/", false).await;
    until_page_shows(&sidecar, "/level1/level2/").await;
    assert_full(core.client().put(put("/level1/level2/a", "1")).await);
    until_page_shows(&sidecar, "the quota of /level1/level2/ refused").await;
    enable_auth(&core.client()).await;
    public(&core, &sidecar, |it| it.contains("prefix 2") && !it.contains("level1")).await;
}

#[tokio::test]
async fn a_page_whose_name_resolves_to_the_sidecar_reads_no_report() {
    let core = Core::start_with(&[NAMED]).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    let listing = Sidecar::start(&core, &[("METASTORE_CORS", "http://a.test:2381")]).await;
    for path in ["/", "/report.json", "/metrics"] {
        for (sidecar, headers, status) in [
            (&sidecar, ["Host: a.test:2381", "User-Agent: Mozilla/5.0"], 403),
            (&sidecar, ["Host: a.test:2381", "User-Agent: Prometheus/3.0"], 200),
            (&sidecar, ["Host: localhost:2381", "User-Agent: Mozilla/5.0"], 200),
            (&listing, ["Host: a.test:2381", "User-Agent: Mozilla/5.0"], 200),
        ] {
            let mut caller = Gateway::connect(&sidecar.address()).await.with(&headers);
            assert_eq!(caller.request("GET", path, "").await.status, status, "{path} {headers:?}");
        }
    }
    let headers = ["Host: a.test:2381", "User-Agent: Mozilla/5.0"];
    let mut page = Gateway::connect(&sidecar.address()).await.with(&headers);
    assert_eq!(page.request("GET", "/health", "").await.status, 403);
}

#[tokio::test]
async fn auto_shows_two_levels_and_none_once_users_are_required() {
    let mut core = Core::start_with(&[(DEPTH, "auto"), ("METASTORE_BCRYPT_COST", "4")]).await;
    let sidecar = Sidecar::start(&core, &[]).await;
    core.client().set("/level1/level2/level3/name4", "value5").await;
    let text = usage(core.data(), &[]).await.text();
    assert!(
        text.contains("/level3/\n") && text.contains("name4") && !text.contains("value5"),
        "{text}"
    );
    let bodies = public(&core, &sidecar, |it| it.contains("/level1/level2/")).await;
    assert!(!bodies.concat().contains("level3"));

    enable_auth(&core.client()).await;
    let metrics = http::get(&core.address(), "/metrics").await.unwrap().body;
    assert!(!metrics.contains("level1"), "the names end at once");
    assert!(metrics.contains("metastore_usage_keys{level=\"0\",prefix=\"\"} 1\n"), "{metrics}");
    let bodies = public(&core, &sidecar, |it| !it.contains("level1")).await;
    assert!(bodies[2].contains("Prefixes are hidden"), "{}", bodies[2]);
    assert_eq!(group(&measured(&core).await, "/level1/level2/level3/").keys, 1);

    core.stop().await;
    core.set(DEPTH, "1");
    core.restart().await;
    let bodies = public(&core, &sidecar, |it| it.contains("/level1/")).await;
    assert!(!bodies.concat().contains("level2") && !core.output().contains("level1"));
}

#[tokio::test]
async fn hostile_keys_stay_text_and_series_stay_few() {
    let mut core = Core::start_with(&[(DEPTH, "6"), ("METASTORE_MAX_KEY_BYTES", "1MiB")]).await;
    let client = core.client();
    let sidecar = Sidecar::start(&core, &[]).await;
    for number in 0..300_u16 {
        // The longest names that all levels can have, in bytes that are all escaped.
        let [high, low] = number.to_be_bytes().map(|it| [0x80 | it >> 4, 0x80 | it & 15]);
        client
            .set([&[0xff; 240][..], &high, &low, b"/\x01/\x02/\x03/\x04/\x05/x"].concat(), "v")
            .await;
    }
    let markup = "<script>\"'&\\\n\x1b[2J\u{202e}} 1/key";
    let long = vec![b'k'; 1 << 20];
    client.set(markup, vec![1; 100_000]).await;
    client.set(b"\0\xfe/key", vec![1; 90_000]).await;
    client.set(&long, "v").await;
    let shown = r#"<script>"'&\\\x0a\x1b[2J\xe2\x80\xae} 1/"#;
    let report = measured(&core).await;
    assert_eq!([0, 1].map(|at| &*report.prefixes[at].name), [shown, r"\x00\xfe/"]);
    assert_eq!(report.largest_keys[0].name, "k".repeat(256) + "…");

    let bodies = public(&core, &sidecar, |it| it.contains("x1b[2J")).await;
    let label = r#"metastore_usage_keys{level="1",prefix="<script>\"'&\\\\\\x0a\\x1b[2J\\xe2\\x80\\xae} 1/"} 1"#;
    assert!(bodies[0].contains(label) && bodies[1].contains(label), "{}", bodies[0]);
    assert!(bodies[0].matches("\nmetastore_usage_keys{").count() <= 1 + 6 * 20);
    assert!(
        bodies[2].contains("&lt;script&gt;&quot;&#39;&amp;")
            && bodies[2].matches("<script>").count() == 1
    );
    assert_eq!(sidecar.probe("/readiness").await.status, 200);

    let running = usage(core.data(), &["--depth=6"]).await.text();
    core.stop().await;
    let stopped = inspect(core.data(), &[]).await.text();
    let history = inspect(core.data(), &["--key", &format!("{shown}key"), "--values"]).await.text();
    assert!(running.contains(shown) && stopped.contains(shown) && history.contains(r"\x01\x01"));
    for text in bodies.iter().chain([&running, &stopped, &history]) {
        assert!(!text.contains(['\0', '\x01', '\x1b', '\u{202e}']) && text.len() < 2 << 20);
    }
}
