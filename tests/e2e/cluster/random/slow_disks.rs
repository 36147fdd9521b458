//! What the members must do while disks stay slow, and nothing else is wrong.

use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use super::faults::{Fault, Part};
use super::sites::Sites;

/// This outlasts the TTL of the leases in `make chaos`.
const STEADY_SPAN: Duration = Duration::from_secs(12);

impl Sites<'_> {
    /// Writes go on and leases are renewed. Then a fault may cause an election, which completes.
    pub(super) async fn check_slow_disks(&mut self) {
        if !self.begin_at_site(Fault::SlowDisk, false).await {
            return;
        }
        let until = Instant::now() + STEADY_SPAN;
        while Instant::now() < until {
            self.check_slow_progress().await;
        }
        if self.pods_of(self.primary).len() > 1 {
            let fault =
                *[Fault::Kill, Fault::Freeze, Fault::MoveLeader].choose(&mut self.rng).unwrap();
            self.begin_at_site(fault, false).await;
            self.check_slow_progress().await;
        }
    }

    /// A member of the primary serves a new client within twice the usual limit.
    async fn check_slow_progress(&mut self) {
        let began = Instant::now();
        loop {
            self.wait(self.limit / 100).await;
            let serves = |index| self.load().serves(index, self.limit, false);
            let runs = |index: &usize| self.fault_of(*index, Part::Process).is_none();
            let running = self.pods_of(self.primary).filter(runs);
            if join_all(running.map(serves)).await.contains(&true) {
                self.report.progress_checks += 1;
                return self.note(format!("slow disks serve after {:.1?}", began.elapsed()));
            }
            let waited = began.elapsed();
            assert!(waited < 2 * self.limit, "slow disks have served no client for {waited:.1?}");
        }
    }
}
