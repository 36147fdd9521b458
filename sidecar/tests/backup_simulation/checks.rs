//! Restores, and compares the result with the recorded histories.

use metastore_backups::{
    BackupName, CLOCK_TOLERANCE_MS, Entry, Error, ErrorKind, Id, Identities, Manifest, Outcome,
    Restore, Result, Retry, Span, StoredFile, Target, Until,
};
use rand::RngExt;

use crate::bucket::{connect, connect_restore};
use crate::copies::a_damaged_copy;
use crate::member::{STATE, next_state};
use crate::run::KEEP_LOG;
use crate::world::{CLUSTER_ID, Cluster, World, with};

/// What the runs must have seen.
pub(crate) const KINDS: [&str; 10] = [
    "lost object",
    "damaged object",
    "restored around damage",
    "refused for damage",
    "chosen revision",
    "restored revision",
    "restored time",
    "refused time",
    "refused newest",
    "expired segment",
];

const PREFIX: &str = "prefix";

#[derive(Debug, Default)]
pub(crate) struct Store {
    index: u64,
    pub revision: i64,
    state: u64,
}

impl Target for Store {
    fn begin(&mut self, manifest: &Manifest) -> Result<()> {
        let BackupName { index, revision, .. } = manifest.name;
        *self = Self { index, revision, state: 0 };
        Ok(())
    }

    fn write(&mut self, file: &StoredFile, piece: &[u8]) -> Result<()> {
        match file.name == STATE {
            true => self.state = u64::from_be_bytes(piece.try_into().unwrap()),
            false => assert_eq!(file.name.as_bytes(), piece),
        }
        Ok(())
    }

    fn open(&mut self, _: &Manifest) -> Result<()> {
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> Result<i64> {
        for entry in entries {
            if self.revision < last_revision {
                assert_eq!(entry.index, self.index + 1);
                let state = next_state(self.state, entry);
                *self = Self { index: entry.index, revision: entry.revision, state };
            }
        }
        Ok(self.revision)
    }
}

impl Cluster {
    fn had(&self, store: &Store) -> bool {
        let own = self.log.get(store.index as usize - 1);
        own.is_some_and(|it| (it.state, it.entry.revision) == (store.state, store.revision))
    }

    /// Whether it had this state at some time from `from_ms` to `to_ms`.
    fn had_between(&self, store: &Store, from_ms: i64, to_ms: i64) -> bool {
        let is_write = |it: &&crate::world::Committed| !it.entry.data.is_empty();
        let (before, after) = self.log.split_at(self.log.len().min(store.index as usize));
        self.had(store)
            && before.iter().rfind(is_write).is_none_or(|it| it.true_ms <= to_ms)
            && after.iter().find(is_write).is_none_or(|it| it.true_ms > from_ms)
    }
}

impl World {
    pub(crate) fn has_wrong_clocks(&self) -> bool {
        self.has("wrong clock") || self.has("wrong shared clock") || self.bucket.skew_ms != 0
    }

    /// The only running cluster, and the time until which a sidecar says that its log is stored.
    /// A slow listing may be older than the last objects of a lost cluster.
    fn claim_of_the_page(&self) -> Option<(usize, i64)> {
        let ([cluster], false) = (&self.living()[..], self.has("wrong shared clock")) else {
            return None;
        };
        let sidecars = self.pods.iter().filter_map(|pod| pod.sidecar.as_ref());
        let stored_ms = sidecars.filter_map(|it| it.context.report.state.borrow().log_ms).max()?;
        let is_after_the_loss =
            self.lost_ms == 0 || !self.has("slow request") && stored_ms > self.lost_ms + 3000;
        let margin_ms = if self.has_wrong_clocks() { CLOCK_TOLERANCE_MS } else { 0 };
        is_after_the_loss.then_some((*cluster, stored_ms - margin_ms))
    }

    /// No clock can tell that such a label is wrong.
    fn has_mislabelled_writes(&self) -> bool {
        self.has("wrong shared clock") || self.writes().any(|it| it.is_mislabelled)
    }

    fn writes(&self) -> impl Iterator<Item = &crate::world::Committed> {
        self.clusters.iter().flat_map(|it| &it.log).filter(|it| !it.entry.data.is_empty())
    }

    /// Whether nothing shows a restore that a write near the time has a wrong label. A shared clock
    /// shows that it was ahead once it is corrected, and that it is behind by the log before it.
    fn hides_wrong_labels(&self, store: &Store, outcome: &Outcome) -> bool {
        let is_of_one_host =
            |it: &crate::world::Committed| it.is_mislabelled && it.shared_skew_ms == 0;
        let is_behind =
            self.writes().any(|it| it.entry.index <= store.index && it.shared_skew_ms < 0);
        // The log may start from such a backup. Nothing orders two backups of one index.
        let starts_behind = |name: &String| {
            let field = |at: usize| name.split('-').nth(at).unwrap().parse::<i64>().unwrap();
            name.contains(&format!("/backups/{}", outcome.backup.timeline))
                && field(2) < crate::world::START_MS
                && (is_behind || field(1) as u64 == store.index)
        };
        self.writes().any(is_of_one_host)
            || self.shared_skew_ms != 0
            || self.shared_skew_before_restore_ms != 0
            || self.bucket.objects.keys().any(starts_behind)
    }
}

fn source(timeline: Option<Id>) -> String {
    timeline.map_or(PREFIX.to_owned(), |it| format!("{PREFIX}/{CLUSTER_ID:x}/{it}"))
}

pub(crate) fn restore(source: &str, until: Until) -> Result<(Store, Outcome)> {
    let (process, holder) = with(|world| (world.new_process(), Id(world.rng.random())));
    with(|world| world.shared_skew_before_restore_ms = world.shared_skew_ms);
    let mut store = Store::default();
    let identities = &Identities::default();
    let repository = connect_restore(process, source);
    let retry = &Retry::new(repository.location(), repository.clocks(), &|_| {});
    let command = &|source: &str, revision| format!("{source} {revision}");
    let outcome = retry.run(|| repository.only_archive()).and_then(|ref archive| {
        let may_replace_damaged = true;
        Restore {
            archive,
            identities,
            until,
            since_ms: Restore::SHORTEST_LOG,
            may_replace_damaged,
            holder: Some(holder),
            retry,
            command,
        }
        .run(&mut store)
    });
    with(|world| {
        world.trace(format_args!("restore {source} {until:?}: {store:?} {outcome:?}"));
    });
    let outcome = outcome?;
    let is_real = with(|world| world.clusters.iter().any(|it| it.had(&store)));
    assert!(is_real, "{until:?} gives a state that no cluster ever had: {store:?} {outcome:?}");
    Ok((store, outcome))
}

fn spans() -> Vec<Span> {
    let repository = connect(with(World::new_process), None, PREFIX);
    repository.archive(CLUSTER_ID).catalog().unwrap().spans()
}

/// Restores a random moment of the listing, while everything else goes on.
pub(crate) fn a_listed_moment() {
    with(|world| world.is_restoring = true);
    let listed = spans();
    if let Some(span) = with(|world| world.pick(&listed)) {
        match with(|world| world.rng.random_range(0..7)) {
            6 => a_damaged_copy(),
            0 | 1 => newest(),
            2 | 3 => a_revision(span),
            _ => a_time(span),
        }
    }
    with(|world| world.is_restoring = false);
}

fn newest() {
    let claim = with(|world| world.claim_of_the_page());
    match restore(PREFIX, Until::Newest) {
        Ok((store, _)) => with(|world| {
            world.count("restored newest", claim);
            if let Some((cluster, stored_ms)) = claim.filter(|it| it.0 + 1 == world.clusters.len())
            {
                let has_all = world.clusters[cluster].had_between(&store, stored_ms, i64::MAX);
                assert!(
                    has_all,
                    "the page says that the log is stored until {stored_ms}: {store:?}"
                );
            }
        }),
        Err(Error { kind: ErrorKind::Usage, message }) if message.contains("two histories") => {
            with(|world| world.count("refused newest", message));
        }
        Err(error) => panic!("the newest moment does not restore: {error}"),
    }
}

fn a_revision(span: Span) {
    let revision = with(|world| world.rng.random_range(span.first_revision..=span.last_revision));
    let is_listed = |listed: &Span| {
        listed.timeline == span.timeline
            && (listed.first_revision..=listed.last_revision).contains(&revision)
    };
    match restore(&source(Some(span.timeline)), Until::Revision(revision)) {
        Ok((store, _)) => {
            assert_eq!(store.revision, revision);
            with(|world| world.count("restored revision", revision));
        }
        // Retention may have come between the listing and the restore.
        Err(error) => assert!(!spans().iter().any(is_listed), "{span:?} is listed: {error}"),
    }
}

fn a_time(span: Span) {
    let (unix_ms, timeline) = with(|world| {
        // Times around the span must be refused, or be right too.
        let (first_ms, last_ms) = match world.has_wrong_clocks() && world.one_in(2) {
            true => (world.now_ms - 400_000, world.now_ms),
            false => (span.first_ms - 3000, span.last_ms.max(span.first_ms) + 3000),
        };
        (world.rng.random_range(first_ms..=last_ms), world.one_in(2).then_some(span.timeline))
    });
    let is_listed =
        |it: &Span| it.timeline == span.timeline && (it.first_ms..=it.last_ms).contains(&unix_ms);
    match restore(&source(timeline), Until::Time(unix_ms)) {
        Ok((store, outcome)) => check_time(unix_ms, &store, &outcome),
        Err(error) if check_choices(&error, timeline.is_none()) => {}
        // With a wrong clock the listing has wrong times, and `copies.rs` judges the refusals.
        Err(error) => assert!(
            with(|world| world.has_wrong_clocks())
                || !is_listed(&span)
                || !spans().iter().any(is_listed),
            "{span:?} is listed: {error}"
        ),
    }
}

pub(crate) fn check_time(unix_ms: i64, store: &Store, outcome: &Outcome) {
    with(|world| {
        let margin_ms = if world.has_wrong_clocks() { CLOCK_TOLERANCE_MS } else { 0 };
        let from_ms = unix_ms - margin_ms;
        let to_ms = unix_ms + margin_ms;
        let is_right = world.clusters.iter().any(|it| it.had_between(store, from_ms, to_ms));
        // The listing shows the times of a clock that was ahead, and no true time is meant then.
        let is_future = world.has("wrong shared clock") && unix_ms > world.now_ms;
        assert!(
            is_right || is_future || world.hides_wrong_labels(store, outcome),
            "{unix_ms} gives another moment: {store:?} {outcome:?}"
        );
        world.count("restored time", unix_ms);
    });
}

/// Whether the error leaves a choice. That requires a cause, and a command that can be followed.
pub(crate) fn check_choices(error: &Error, is_of_all_timelines: bool) -> bool {
    with(|world| world.count("refused time", error));
    if error.kind != ErrorKind::Ambiguous {
        return false;
    }
    let has_cause = with(|world| {
        // A copy that runs beside its original may write to the same timeline.
        let may_differ = is_of_all_timelines || world.has("copied volume");
        world.has_wrong_clocks() || may_differ && world.clusters.len() > 1
    });
    assert!(has_cause, "{error}");
    let commands: Vec<_> = error.message.split('`').skip(1).step_by(2).collect();
    let command = with(|world| world.pick(&commands)).unwrap();
    let (source, revision) = command.strip_prefix("s3://bucket/").unwrap().split_once(' ').unwrap();
    match restore(source, Until::Revision(revision.parse().unwrap())) {
        Ok(_) => with(|world| world.count("chosen revision", revision)),
        // A copy is damaged, and elsewhere retention may have come between.
        Err(refusal) => assert!(
            !source.starts_with(PREFIX)
                || refusal.message.contains("oldest stored")
                || refusal.message.contains("no backup"),
            "{error}: {refusal}"
        ),
    }
    true
}

/// No clock makes a sidecar report a backup or a log that is younger than it can be.
pub(crate) fn the_page(pod: usize) {
    with(|world| {
        let Some(sidecar) = &world.pods[pod].sidecar else { return };
        let state = sidecar.context.report.state.borrow();
        let reported_ms = state.backup_ms.max(state.log_ms).unwrap_or_default();
        let is_past = reported_ms <= world.now_ms + 2 * CLOCK_TOLERANCE_MS;
        assert!(
            is_past || world.has_mislabelled_writes(),
            "pod {pod} reports the future: {state:?}"
        );
    });
}

/// One cluster is left, and has had no fault for a while.
pub(crate) fn at_the_end() {
    let (cluster, asked_ms) = with(|world| {
        world.is_restoring = true;
        (world.living()[0], world.now_ms)
    });
    let (store, _) = restore(PREFIX, Until::Newest).unwrap();
    with(|world| {
        let is_recent = world.clusters[cluster].had_between(&store, asked_ms - 15_000, i64::MAX);
        assert!(is_recent, "the newest moment is not of the last 15 s of the cluster: {store:?}");
    });
    if !with(|world| world.has_wrong_clocks()) {
        let (store, _) = restore(PREFIX, Until::Time(asked_ms)).unwrap();
        assert!(with(|world| world.clusters[cluster].had_between(&store, asked_ms, asked_ms)));
    }
}

/// Retention is about to delete a segment. None of its writes may be in the retention period.
pub(crate) fn an_expired_segment(world: &mut World, path: &str) {
    // The name has the last index, and the checksum of that entry.
    let fields: Vec<_> = path.rsplit('/').next().unwrap().split('-').collect();
    let at = fields[1].parse::<usize>().unwrap() - 1;
    let mut all = world.clusters.iter().filter_map(|it| it.log.get(at));
    let last = all.find(|it| it.entry.position().checksum.to_string() == fields[4]).unwrap();
    let age_ms = world.now_ms - last.true_ms;
    let is_old = age_ms + 2 * CLOCK_TOLERANCE_MS >= KEEP_LOG.as_millis() as i64;
    assert!(is_old || world.has_mislabelled_writes(), "{path} is deleted after {age_ms} ms");
    world.count("expired segment", age_ms);
}
