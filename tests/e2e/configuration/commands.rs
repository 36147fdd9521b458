//! etcd's flags and YAML file on the command lines of both programs.

use std::fs;
use std::process::Command;

use metastore_messages::etcdserverpb::MemberAddRequest;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, core_binary, free_port, sidecar_binary};
use serde_json::Value;

use crate::site::Site;

/// The exit code and the output of core.
async fn run(site: &Site, arguments: &str) -> (Option<i32>, String) {
    let mut core = site.launch(&core_binary(), arguments);
    (core.ended().await.code(), core.output())
}

#[tokio::test]
async fn wrong_flags_are_refused_together_and_without_secrets() {
    let mut site = Site::new();
    site.set("ETCD_MAX_TXN_OPS", "5");
    let flags = "--data-dri=x --election-timeout soon --max-txn-ops 5 --root-password hunter2";
    let validate = format!("validate --explain {flags}");
    let core = run(&site, flags).await;
    let checked = run(&site, &validate).await;
    for (code, printed) in [core, checked, site.command(flags).await, site.command(&validate).await]
    {
        assert_eq!(code, Some(64), "{printed}");
        for part in
            ["did you mean --data-dir?", "--election-timeout=", "ETCD_MAX_TXN_OPS: conflict"]
        {
            assert!(printed.contains(part), "{part}: {printed}");
        }
        assert!(!printed.contains("hunter2"), "{printed}");
    }
    assert_eq!(site.root.read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_bad_yaml_file_is_refused() {
    let level = |at: usize| format!("k{at}: &k{at} [{}]\n", format!("*k{},", at - 1).repeat(9));
    let exploding = "k0: &k0 [x]\n".to_owned() + &(1..30).map(level).collect::<String>();
    let site = Site::new();
    for (content, expected) in [
        (
            "name: a\nheartbeat-interval: [1]".to_owned(),
            "c.yml line 2: heartbeat-interval: it is a list",
        ),
        (exploding, "aliases that expand to too many"),
        (format!("a: {}", "[".repeat(100_000)), "line 1 is not valid"),
        ("#".repeat((1 << 20) + 1), "larger than 1 MiB"),
    ] {
        fs::write(site.root.join("c.yml"), content).unwrap();
        let (code, printed) = run(&site, "--config-file c.yml").await;
        assert!(code == Some(64) && printed.contains(expected), "{code:?}: {printed}");
    }
    let (code, printed) = run(&site, "--config-file missing.yml").await;
    assert!(code == Some(64) && printed.contains("cannot be read"), "{code:?}: {printed}");
    assert_eq!(site.root.read_dir().unwrap().count(), 1);
}

#[tokio::test]
async fn both_programs_explain_each_source() {
    let mut site = Site::new();
    site.set("ETCD_MAX_TXN_OPS", "5");
    fs::write(site.root.join("c.yml"), "\nname: b").unwrap();
    for (flags, line) in [
        ("-name a", "METASTORE_NAME=a (flag --name)"),
        ("-name a", "METASTORE_DATA_DIR=a.etcd (etcd's default)"),
        ("", "METASTORE_MAX_TXN_OPS=5 (environment ETCD_MAX_TXN_OPS)"),
        ("--config-file c.yml", "METASTORE_NAME=b (config file c.yml line 2: name)"),
        ("--config-file c.yml", "METASTORE_MAX_TXN_OPS=128 (default)"),
    ] {
        let validate = format!("validate {flags} --explain");
        for (code, printed) in [run(&site, &validate).await, site.command(&validate).await] {
            assert!(code == Some(0) && printed.lines().any(|it| it == line), "{line}: {printed}");
        }
    }
    let (_, printed) = site.command("validate --name a --format json --explain").await;
    let name = &serde_json::from_str::<Value>(&printed).unwrap()["settings"][0];
    assert_eq!((&name["source"], &name["written_as"]), (&"flag".into(), &"--name".into()));
}

#[tokio::test]
async fn the_sidecar_and_the_commands_find_core_by_its_flags() {
    let site = Site::with_file("ETCD_MAX_TXN_OPS=5");
    let _core = site.launch(&core_binary(), "--name a");
    eventually("the probe asks core", START_LIMIT, async || {
        (run(&site, "probe ready --name a").await.0 == Some(0)).then_some(())
    })
    .await;
    let sidecar = site.launch(&sidecar_binary(), "--name a");
    eventually("the sidecar has configured core", START_LIMIT, async || {
        let is_healthy = site.command("status --name a").await.0 == Some(0);
        (is_healthy && sidecar.output().contains("core has applied its settings")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_lines_of_member_add_start_a_member() {
    let [first, second] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let core = Core::start_with(&[("METASTORE_INITIAL_ADVERTISE_PEER_URLS", &first)]).await;
    core.client().set("key", "old").await;
    let request = MemberAddRequest { peer_ur_ls: vec![second.clone()], is_learner: false };
    core.client().member_add(request).await.unwrap();
    let site = Site::with_file(&format!(
        "\nETCD_NAME=\"b\"\nETCD_INITIAL_CLUSTER=\"default={first},b={second}\"\n\
         ETCD_INITIAL_ADVERTISE_PEER_URLS=\"{second}\"\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n"
    ));
    let _second = site.serve().await;
    assert_eq!(site.client().value("key").await, "old");
}

#[tokio::test]
async fn help_version_and_completions_are_printed() {
    for program in [core_binary(), sidecar_binary()] {
        let printed = |line: &str| {
            let output = Command::new(&program).args(line.split(' ')).output().unwrap();
            assert!(output.status.success(), "{line}");
            String::from_utf8(output.stdout).unwrap()
        };
        let help = printed("--help");
        let version = printed("--version");
        assert_eq!((&printed("help"), &printed("version")), (&help, &version));
        assert_eq!(help.lines().find(|line| line.chars().count() > 100), None);
        for part in ["Examples:", "Exit codes:", "validate", "--data-dir, METASTORE_DATA_DIR"] {
            assert!(help.contains(part), "{part}");
        }
        let short = printed("-h");
        assert!(short.lines().count() <= 24 && short.lines().all(|it| it.len() <= 80), "{short}");
        assert!(short.contains("validate") && short.contains("--help"), "{short}");
        let misspelt = Command::new(&program).arg("valdiate").output().unwrap();
        assert_eq!(misspelt.status.code(), Some(64));
        assert!(String::from_utf8(misspelt.stderr).unwrap().contains("'validate'"));
        assert!(version.contains("\nCommit: ") && version.ends_with("\netcd Version: 3.7.5\n"));
        for shell in ["bash", "zsh", "fish"] {
            let script = printed(&format!("completions {shell}"));
            assert!(
                script.contains("listen-client-urls") && script.contains("validate"),
                "{shell}"
            );
        }
    }
}

#[tokio::test]
async fn a_command_other_than_the_server_has_no_huge_pages() {
    let site = Site::new();
    let command = site.launch(&core_binary(), "prestop 600");
    eventually("the command waits", START_LIMIT, async || {
        command.output().contains("core does not run").then_some(())
    })
    .await;
    assert_eq!(command.figure("status", "THP_enabled:"), Some(0));
    assert_eq!(command.figure("smaps_rollup", "AnonHugePages:"), Some(0));
}
