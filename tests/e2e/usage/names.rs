//! Which names the ports without users show, and that names stay text.

use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar};
use metastore_tests::operator::enable_auth;

use crate::harness::{LIMIT, group, inspect, measured, usage};

const DEPTH: &str = "METASTORE_USAGE_PUBLIC_DEPTH";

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
async fn open_ports_show_two_levels_and_none_once_users_are_required() {
    let mut core = Core::start_with(&[("METASTORE_BCRYPT_COST", "4")]).await;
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
