//! Scripts for etcd change `DATA/member`. Core refuses to start, and its commands do what they say.

use std::path::Path;

use metastore_messages::words::shell_quoted;
use metastore_tests::cluster::Members;
use metastore_tests::etcd::programs::run;
use metastore_tests::etcd::site::{Ended, Site, files_below, text};
use metastore_tests::member::{Core, Process, core_binary, sidecar_binary};

async fn started(site: &Site, directory: &str) -> Core {
    let mut core = Core::launch_on(&site.path(directory), &[]);
    core.ready().await;
    core
}

async fn shell(core: &Core, site: &Site, script: &str) {
    let programs = core_binary();
    let programs = programs.parent().unwrap().display();
    let data = shell_quoted(text(core.data()));
    let site = site.path("");
    let script = format!("PATH={programs}:$PATH DATA={data}; cd {}; {script}", site.display());
    run(Path::new("/bin/sh"), &[&"-ec", &script]).await;
}

/// Saves a snapshot with the key `precious`, which then gives way to the key `mistake`. etcd's tool
/// restores the snapshot to the directory `restored`.
async fn make_a_mistake(core: &Core, site: &Site) {
    let client = core.client();
    client.set("precious", "1").await;
    site.programs.save(&core.url(), "", &site.path("saved.db")).await;
    client.wipe().await;
    client.set("mistake", "1").await;
    site.programs.restore(&site.path("saved.db"), &site.path("restored")).await;
}

/// Panics unless core and both `validate` commands refuse the directory for this reason, and leave
/// it unchanged. Returns core's message.
async fn refusal(core: &mut Core, site: &Site, reason: &str) -> String {
    let before = files_below(core.data());
    core.launch_again();
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(65), "{}", core.output());
    let message = core.output().lines().rfind(|it| it.contains(reason)).unwrap().to_owned();
    let variables = [("METASTORE_DATA_DIR".to_owned(), text(core.data()).to_owned())];
    for program in [core_binary(), sidecar_binary()] {
        let output = site.path(&format!("validate-{}", rand::random::<u64>()));
        let validate = Process::start_with(&program, &["validate"], &output, &variables);
        let ended = Ended::of(validate).await;
        ended.assert(64, reason);
        ended.assert(64, &command(&message, "to empty"));
    }
    assert_eq!(files_below(core.data()), before);
    message
}

/// The command that follows these words.
fn command(message: &str, intention: &str) -> String {
    message.split_once(intention).unwrap().1.split('`').nth(1).unwrap().to_owned()
}

async fn has(core: &Core) -> [bool; 2] {
    let client = core.client();
    [client.get("precious").await.is_some(), client.get("mistake").await.is_some()]
}

/// `running` runs before core stops, and `stopped` after that.
async fn each_command_works(running: &str, stopped: &str, reason: &str) {
    for (intention, expected) in
        [("to keep", [false, true]), ("to restore", [true, false]), ("to empty", [false, false])]
    {
        let Some(site) = Site::new() else { return };
        let mut core = started(&site, "it's data").await;
        make_a_mistake(&core, &site).await;
        shell(&core, &site, running).await;
        core.stop().await;
        shell(&core, &site, stopped).await;
        let message = refusal(&mut core, &site, reason).await;
        shell(&core, &site, &command(&message, intention).replace("SNAPSHOT", "saved.db")).await;
        for _ in 0..2 {
            core.restart().await;
            assert_eq!(has(&core).await, expected, "{intention}: {message}");
            core.stop().await;
        }
    }
}

const RESTORE: &str = r#"rm -rf "$DATA/member"; cp -rf restored/member "$DATA/""#;

#[tokio::test]
async fn etcds_usual_restore_is_refused_with_commands_that_work() {
    each_command_works("", RESTORE, "member is a directory").await;
}

#[tokio::test]
async fn the_reset_of_a_member_is_refused_with_commands_that_work() {
    each_command_works("", r#"mv "$DATA/member" "$DATA/member.bak""#, "member was removed").await;
}

#[tokio::test]
async fn a_stop_does_not_hide_what_a_script_did_while_core_ran() {
    each_command_works(r#"rm -rf "$DATA/member""#, "", "member was removed").await;
}

#[tokio::test]
async fn a_backup_of_member_that_is_put_back_is_refused() {
    let back_up = r#"cp -a "$DATA/member" backup"#;
    each_command_works(back_up, r#"cp -a backup "$DATA/member""#, "member was replaced").await;
}

#[tokio::test]
async fn the_member_of_a_directory_that_core_has_restored_is_refused() {
    let script = r#"metastore-core restore saved.db --data-dir ours; cp -rf ours/member "$DATA/""#;
    each_command_works("", script, "member was replaced").await;
}

#[tokio::test]
async fn a_copy_of_the_whole_directory_starts_and_so_does_a_file_that_was_moved_back() {
    let Some(site) = Site::new() else { return };
    let mut core = started(&site, "data").await;
    core.client().set("precious", "1").await;
    core.kill();
    shell(&core, &site, "cp -r data backup; cp data/member .; rm data/member; cp member data")
        .await;
    core.restart().await;
    core.client().set("mistake", "1").await;
    core.kill();
    shell(&core, &site, "cp member data").await;
    refusal(&mut core, &site, "member was replaced").await;
    shell(&core, &site, "rm -r data; cp -r backup data").await;
    core.restart().await;
    assert_eq!(has(&core).await, [true, false]);
}

#[tokio::test]
async fn a_backup_of_member_in_an_emptied_directory_is_refused() {
    let Some(site) = Site::new() else { return };
    let mut core = started(&site, "data").await;
    make_a_mistake(&core, &site).await;
    core.stop().await;
    shell(&core, &site, "cp -r data/member backup; rm -rf data/*; cp -r backup data/member").await;
    site.assert_refused(&site.path("backup"), &[], 64, "contains no data").await;
    core.launch_again();
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(65));
    let restore = command(&core.output(), "to restore").replace("SNAPSHOT", "saved.db");
    shell(&core, &site, &restore).await;
    core.restart().await;
    assert_eq!(has(&core).await, [true, false]);
}

#[tokio::test]
async fn a_directory_that_was_emptied_while_core_ran_starts_empty() {
    let Some(site) = Site::new() else { return };
    let mut core = started(&site, "data").await;
    core.client().set("mistake", "1").await;
    // Unlike `rm`, this cannot fail because core creates a file at the same moment.
    shell(&core, &site, "mkdir removed; mv data/* removed").await;
    core.stop().await;
    core.restart().await;
    assert_eq!(has(&core).await, [false, false]);
}

#[tokio::test]
async fn no_command_moves_data_while_core_runs_or_after_another_command() {
    let Some(site) = Site::new() else { return };
    let mut core = started(&site, "data").await;
    make_a_mistake(&core, &site).await;
    shell(&core, &site, RESTORE).await;
    let message = Ended::of(core.command(&["validate"])).await.output;
    let failing = |intention| format!("if ({}); then exit 1; fi", command(&message, intention));
    for intention in ["to keep", "to restore", "to empty"] {
        shell(&core, &site, &failing(intention)).await;
    }
    core.stop().await;
    shell(&core, &site, &command(&message, "to restore")).await;
    for intention in ["to keep", "to restore", "to empty"] {
        shell(&core, &site, &failing(intention)).await;
    }
    core.restart().await;
    assert_eq!(has(&core).await, [true, false]);
    let previous = site.serve(&site.path("data/left.1/old"), &[]).await;
    assert_eq!(has(&previous).await, [false, true]);
}

#[tokio::test]
async fn three_members_serve_the_snapshot_after_one_is_restored_and_the_others_are_emptied() {
    let Some(site) = Site::new() else { return };
    let mut members = Members::start(3, &[]).await;
    make_a_mistake(&members.cores[0], &site).await;
    for core in &mut members.cores {
        core.stop().await;
    }
    for (core, intention) in members.cores.iter_mut().zip(["to empty", "to restore", "to empty"]) {
        shell(core, &site, RESTORE).await;
        let message = refusal(core, &site, "member is a directory").await;
        shell(core, &site, &command(&message, intention)).await;
    }
    members.cores.iter_mut().for_each(Core::launch_again);
    members.ready().await;
    members.all_vote().await;
    for core in &members.cores {
        assert_eq!(has(core).await, [true, false]);
    }
}
