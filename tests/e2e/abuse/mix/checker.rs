//! The properties that core must keep under every attack.

use std::time::Duration;

use metastore_messages::etcdserverpb::alarm_request::AlarmAction;
use metastore_messages::etcdserverpb::{AlarmRequest, AlarmType, StatusRequest};
use metastore_tests::client::requests::put;
use metastore_tests::client::{CallResult, Client};
use metastore_tests::eventually::eventually;
use metastore_tests::filler::free_bytes;
use metastore_tests::member::Core;

use super::plan::VOLUME_MIB;
use super::quiet::Quiet;

/// The memory limit of the default pod: with more, core would be killed.
const MEMORY_MAX: u64 = 512 << 20;
/// The exit code of a core that found no free space on the disk, and its message.
const DISK_FULL: (i32, &str) = (74, "full disk: ");
/// A core that ends drops its connections first.
const ENDING: Duration = Duration::from_secs(5);

/// With half of the volume free, and less than that in the store, core must take puts within the
/// limit.
const AMPLE_BYTES: u64 = VOLUME_MIB << 19;
const SPACE_LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Checker {
    /// How often in a row core ended by itself.
    ends: usize,
    waits: Vec<Duration>,
}

impl Checker {
    /// Checks what the attacks of a round did. If core has ended, and may have, it serves again.
    pub(crate) async fn check(&mut self, core: &mut Core, quiet: &mut Quiet) {
        quiet.assert_content();
        peak_mib(core);
        if let Some(failure) = quiet.failure() {
            let ended = tokio::time::timeout(ENDING, core.process().ended()).await;
            assert!(ended.is_ok(), "a quiet client was harmed: {failure}");
        }
        let ends = self.ends;
        self.serves_again(core, quiet).await;
        if self.ends == ends {
            self.ends = 0;
        }
    }

    /// Waits until core serves, as long as any start may take. It may end by itself once, for lack
    /// of space.
    pub(crate) async fn serves_again(&mut self, core: &mut Core, quiet: &Quiet) {
        while let Some(status) = core.settled().await {
            quiet.expect_silence();
            self.ends += 1;
            let is_full = core.output().lines().rev().take(20).any(|it| it.contains(DISK_FULL.1));
            assert!(status.code() == Some(DISK_FULL.0) && is_full, "core ended: {status}");
            assert_eq!(self.ends, 1, "core ended by itself again and again: {status}");
            eprintln!("core found the disk full and ended; it must serve after its next start");
            core.launch_again();
        }
        quiet.expect_responses();
    }

    /// Core takes puts where there is free space, at the latest when an operator has cleared the
    /// alarm.
    pub(crate) async fn takes_puts(&self, core: &mut Core) {
        let client = core.client();
        eventually("puts are taken with half of the volume free", SPACE_LIMIT, async || {
            // The next round checks a core that has ended.
            let is_done = core.process().has_ended().is_some()
                || free_bytes(core.data()) < AMPLE_BYTES
                || put_or_clear(&client).await.unwrap_or(false);
            is_done.then_some(())
        })
        .await;
    }

    /// The 99th percentile of the quiet clients' waits since this was asked before.
    pub(crate) fn p99(&mut self, quiet: &Quiet) -> Duration {
        let mut waits = quiet.take_waits();
        self.waits.extend(&waits);
        p99(&mut waits)
    }

    /// The 99th percentile of the whole run.
    pub(crate) fn total_p99(mut self) -> Duration {
        p99(&mut self.waits)
    }
}

/// Whether core took a put, or has too much in it. If not, clears the alarm.
async fn put_or_clear(client: &Client) -> CallResult<bool> {
    let status = client.status(StatusRequest {}).await?;
    if status.db_size.cast_unsigned() > AMPLE_BYTES || client.put(put("room", "1")).await.is_ok() {
        return Ok(true);
    }
    let action = AlarmAction::Deactivate as i32;
    let alarm = AlarmType::Nospace as i32;
    let member_id = status.header.unwrap_or_default().member_id;
    client.alarm(AlarmRequest { action, member_id, alarm }).await?;
    Ok(false)
}

/// The most memory that core ever had since its start, if it runs. Panics if that is too much.
pub(crate) fn peak_mib(core: &mut Core) -> u64 {
    let peak = core.process().peak_if_running().unwrap_or_default();
    assert!(peak < MEMORY_MAX, "core took {} MiB: a pod would be killed", peak >> 20);
    peak >> 20
}

fn p99(waits: &mut [Duration]) -> Duration {
    waits.sort_unstable();
    waits.get(waits.len() * 99 / 100).copied().unwrap_or_default()
}
