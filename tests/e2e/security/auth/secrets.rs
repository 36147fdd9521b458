//! No password, token or private key is shown or stored, even at the log level trace.

use std::fs;
use std::path::Path;
use std::process::Command;

use metastore_tests::client::requests::watch;
use metastore_tests::cluster::LIMIT;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Sidecar, sidecar_binary};

use crate::harness::caller::Caller;
use crate::harness::cluster::Cluster;
use crate::harness::jwt::{SECRET, hmac_settings};
use crate::harness::server::{Server, Settings, Site, borrowed, setting};
use crate::harness::users::{new_password, new_user, password};

/// The name of a place, and what it has.
type Place = (String, String);

/// Logs in, succeeds and fails in each way. Returns the passwords and tokens that it has sent.
async fn use_secrets(anyone: &Caller) -> Vec<String> {
    let passwords = ["a-wrong-password", "a-changed-password", "the-password-of-a-twin"];
    let [wrong, changed, twin] = passwords;
    let too_long = "a-long-password-".repeat(5);
    let wrong_token = "aWrongTokenOfMine.5";
    let root = anyone.login("root").await;
    let alice = root.tenant("alice").await;
    alice.keep_alive(alice.lease_with("alice/a", 600).await).await.unwrap();
    let _watches = alice.watch(watch("alice/a")).await.unwrap();
    alice.set("alice/b", "a value that is stored").await.unwrap();
    alice.get("other").await.unwrap_err();
    anyone.with("authorization", &format!("Bearer {}", root.token())).get("a").await.unwrap();
    anyone.with_token(wrong_token).get("a").await.unwrap_err();
    anyone.try_login("alice", wrong).await.unwrap_err();
    root.ask("UserAdd", new_user("alice", twin)).await.unwrap_err();
    root.ask("UserAdd", new_user("bob", &too_long)).await.unwrap_err();
    root.ask("UserChangePassword", new_password("alice", changed)).await.unwrap();
    alice.get("alice/a").await.unwrap_err();
    let again = anyone.try_login("alice", changed).await.unwrap();
    // The longest part of a token is enough to betray it.
    let tokens = [root.token(), alice.token(), again.token(), wrong_token].map(|token| {
        let parts: Vec<_> = token.split('.').collect();
        if parts.len() == 3 { parts[2] } else { parts.iter().max_by_key(|it| it.len()).unwrap() }
    });
    let others = [password("root"), password("alice"), too_long];
    passwords.into_iter().chain(tokens).map(str::to_owned).chain(others).collect()
}

async fn shown(server: &Server) -> Vec<Place> {
    let variables = server.settings.prefixed("METASTORE");
    let mut sidecar = Sidecar::start(&server.core, &borrowed(&variables)).await;
    let is_ready = async || (sidecar.probe("/readiness").await.status == 200).then_some(());
    eventually("the sidecar has observed core", LIMIT, is_ready).await;
    let mut places = vec![("metrics".into(), server.dial.get("/metrics").await.unwrap().1)];
    for path in ["/", "/?format=html", "/report.json", "/configuration", "/metrics"] {
        let response = sidecar.probe(path).await;
        assert_eq!(response.status, 200, "{path}");
        places.push((format!("the sidecar's {path}"), response.body));
    }
    for format in ["text", "json"] {
        let mut command = Command::new(sidecar_binary());
        command.env_clear().envs(variables.clone()).env("METASTORE_DATA_DIR", server.core.data());
        let output = command.args(["validate", "--explain", "--format", format]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("METASTORE_ROOT_PASSWORD"), "{text}");
        places.push((format!("validate as {format}"), text));
    }
    places.push(("the sidecar's log".into(), sidecar.process().output()));
    places
}

fn stored(path: &Path) -> Vec<Place> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|it| stored(&it.unwrap().path())).collect();
    }
    // The admin socket cannot be read, and the files of the log end in megabytes of zeros.
    let bytes = fs::read(path).unwrap_or_default();
    let used = bytes.chunks(4096).rposition(|page| page != [0; 4096]).map_or(0, |it| it + 1);
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(used * 4096)]).into_owned();
    vec![(path.display().to_string(), text)]
}

async fn assert_nothing_leaks(site: &Site, tokens: &Settings) {
    let settings = setting("LOG_LEVEL", "trace").with("ROOT_PASSWORD", password("root"));
    let settings = settings.and(&site.serving()).and(&site.for_peers()).and(tokens);
    let cluster = Cluster::launch("https", "https", &settings);
    let mut cluster = cluster.ready_for(Some(site.anonymous())).await;
    let follower = &cluster.servers[cluster.follower().await];
    let mut secrets = use_secrets(&follower.caller()).await;
    secrets.push(site.leaf.key.lines().nth(2).unwrap().to_owned());
    secrets.push(String::from_utf8_lossy(SECRET).into_owned());
    let mut places = shown(follower).await;
    for server in &mut cluster.servers {
        server.core.kill();
        places.push(("core's log".into(), server.core.output()));
        places.extend(stored(server.core.data()));
    }
    assert!(places.iter().any(|(_, text)| text.contains("a value that is stored")));
    for secret in secrets {
        // As text, and as `Debug` prints bytes.
        let numbers = format!("{:?}", secret.as_bytes());
        for form in [&secret, numbers.trim_matches(['[', ']'])] {
            for (name, text) in &places {
                assert!(!text.contains(form), "{name} has {secret}");
            }
        }
    }
}

#[tokio::test]
async fn cve_2021_28235_and_ghsa_528j_9r78_wffx_no_log_page_or_file_has_a_password_or_token() {
    assert_nothing_leaks(&Site::new(), &Settings::default()).await;
}

#[tokio::test]
async fn no_log_page_or_file_has_a_json_web_token_or_its_key() {
    let site = Site::new();
    assert_nothing_leaks(&site, &hmac_settings(&site.files)).await;
}
