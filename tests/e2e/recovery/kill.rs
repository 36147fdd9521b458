//! `kill -9` in the middle of writes, again and again.

use metastore_tests::member::Core;
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use rand::RngExt;

use crate::load::Load;

const ROUNDS: usize = 15;
const WATCHERS: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_member_keeps_what_it_acknowledged() {
    let mut random = seeded();
    let mut core = Core::start().await;
    let mut load = Load::start(&core, WATCHERS).await;
    let rounds = rounds(ROUNDS);
    for round in 0..rounds {
        let target = random.random_range(1..600);
        let acknowledged = load.write_until(&mut core, round, target, Core::kill).await;
        core.restart().await;
        load.check(&core, &acknowledged).await;
    }
    eprintln!("{} acknowledged writes over {rounds} kills", load.acknowledged_total);
    load.stop().await;
}
