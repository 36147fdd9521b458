//! Runs the commands for hosts as docs/deploy/migrate.md has them. Only paths, URLs and owners
//! are replaced, and the test stands in for systemd.

use std::path::Path;

use metastore_tests::etcd::programs::{Etcd, build, run};
use metastore_tests::etcd::site::{Site, text};
use metastore_tests::member::{Core, core_binary};

const PAGE: &str = include_str!("../../../../docs/deploy/migrate.md");

/// The commands of the `sh` blocks between this heading and the next one.
fn commands(heading: &str) -> Vec<String> {
    let (_, section) =
        PAGE.split_once(&format!("# {heading}\n")).expect("the page has the heading");
    let section = section.split("\n##").next().unwrap();
    let blocks = section.split("```sh\n").skip(1).map(|it| it.split("```").next().unwrap());
    let script = blocks.collect::<String>().replace("\\\n", "");
    script.lines().map(|line| line.split(" #").next().unwrap().trim().to_owned()).collect()
}

struct Host {
    site: Site,
    etcd: Option<Etcd>,
    core: Option<Core>,
}

impl Host {
    /// A host on which etcd has a key with history.
    async fn new() -> Option<Self> {
        let site = Site::new()?;
        let etcd = site.etcd().await;
        etcd.client().set("a", "1").await;
        etcd.client().set("a", "2").await;
        Some(Self { site, etcd: Some(etcd), core: None })
    }

    /// Panics unless the section prints the same hash before and after the move.
    async fn follow(&mut self, heading: &str) {
        let mut hashes = Vec::new();
        for command in commands(heading) {
            let output = self.execute(&command).await;
            if command.contains("endpoint hashkv") {
                hashes.push(output.split_once(", ").unwrap().1.to_owned());
            }
        }
        assert!(hashes.len() == 2 && hashes[0] == hashes[1], "{heading}: {hashes:?}");
    }

    async fn execute(&mut self, command: &str) -> String {
        let site = &self.site;
        match command {
            "systemctl disable --now etcd" => drop(self.etcd.take().unwrap().process.stop().await),
            "systemctl enable --now etcd" => self.etcd = Some(site.etcd().await),
            "systemctl disable --now metastore-core metastore-sidecar" => {
                assert!(self.core.take().unwrap().stop().await.success());
            }
            "systemctl enable --now metastore-core metastore-sidecar" => {
                self.core.insert(Core::launch_on(&site.path("metastore"), &[])).ready().await;
            }
            _ => {
                assert!(!command.contains("systemctl"), "the test does not know: {command}");
                return self.in_shell(command).await;
            }
        }
        String::new()
    }

    async fn in_shell(&self, command: &str) -> String {
        let url = self.etcd.as_ref().map(|it| it.url.clone()).or(self.core.as_ref().map(Core::url));
        let owner = format!("-R {}", rustix::process::getuid().as_raw());
        let command = command
            .replace("/var/lib/", text(&self.site.path("")))
            .replace("metastore-core", text(&core_binary()))
            .replace("http://host-a:2379", &url.unwrap_or_default())
            .replace(",b=http://host-b:2380,c=http://host-c:2380", "")
            .replace("host-a:2380", "127.0.0.1:2380")
            .replace("-R metastore:", &owner)
            .replace("-R etcd:", &owner);
        let script = format!("PATH={}:$PATH; {command}", text(&build("etcd").unwrap()));
        run(Path::new("/bin/sh"), &[&"-ec", &script]).await
    }
}

#[tokio::test]
async fn the_data_moves_in_and_out_by_the_commands_of_the_manual() {
    let Some(mut host) = Host::new().await else { return };
    host.follow("Move in on hosts").await;
    host.core.as_ref().unwrap().client().set("b", "written in metastore").await;
    host.follow("Move out").await;
    let client = host.etcd.as_ref().unwrap().client();
    assert_eq!([client.value("a").await, client.value("b").await], ["2", "written in metastore"]);
}

#[tokio::test]
async fn the_rehearsal_of_the_manual_leaves_etcd_running() {
    let Some(mut host) = Host::new().await else { return };
    for command in commands("Rehearse") {
        host.execute(&command).await;
    }
    let mut core = Core::launch_on(&host.site.path("rehearsal"), &[]);
    core.ready().await;
    assert_eq!(core.client().get("a").await, host.etcd.as_ref().unwrap().client().get("a").await);
}
