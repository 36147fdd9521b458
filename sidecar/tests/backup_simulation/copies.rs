//! Restores from a copy of the bucket in which objects are lost or damaged, and compares the result
//! with a plain search over the intact ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use metastore_backups::{Catalog, Id, Manifest, SegmentName, Span, Until};
use rand::RngExt;

use crate::bucket::connect;
use crate::checks::{check_choices, check_time, restore};
use crate::world::{CLUSTER_ID, Cluster, World, with};

/// The operator's own name for the directory of the cluster.
const COPY: &str = "copy/rescued";

/// The objects of the copy that are as they were written, by their names below the cluster.
type Intact = BTreeMap<String, Bytes>;

pub(crate) fn a_damaged_copy() {
    let Some(intact) = with(World::copy_with_damage) else { return };
    let source = connect(with(World::new_process), None, COPY);
    let catalog = source.only_archive().and_then(|it| it.catalog()).unwrap_or_default();
    let spans = catalog.spans();
    for _ in 0..3 {
        if let Some(span) = with(|world| world.pick(&spans)) {
            let search = Search { catalog: &catalog, intact: &intact, timeline: span.timeline };
            search.a_revision(span);
            search.a_time(span);
        }
    }
    if let Some(span) = spans.last() {
        Search { catalog: &catalog, intact: &intact, timeline: span.timeline }.newest(*span);
    }
    with(|world| world.bucket.objects.retain(|name, _| !name.starts_with(COPY)));
}

impl World {
    fn copy_with_damage(&mut self) -> Option<Intact> {
        let own = format!("prefix/{CLUSTER_ID:x}/");
        let below = |(name, it): (&String, &(Bytes, i64))| {
            Some((name.strip_prefix(&own)?.to_owned(), it.clone()))
        };
        let mut copy: BTreeMap<_, _> = self.bucket.objects.iter().filter_map(below).collect();
        copy.retain(|name, _| !name.starts_with("locks/"));
        let mut intact: Intact =
            copy.iter().map(|(name, it)| (name.clone(), it.0.clone())).collect();
        for _ in 0..self.rng.random_range(1..4) {
            let folder = self.pick(&["backups/", "files/", "files/", "log/"])?;
            let names: Vec<_> =
                intact.keys().filter(|it| it.starts_with(folder)).cloned().collect();
            let Some(name) = self.pick(&names) else { continue };
            let mut bytes = intact.remove(&name)?.to_vec();
            if self.one_in(2) {
                self.count("lost object", &name);
                copy.remove(&name);
            } else {
                self.count("damaged object", &name);
                let at = self.rng.random_range(0..bytes.len());
                bytes[at] ^= 1;
                copy.get_mut(&name)?.0 = bytes.into();
            }
        }
        self.bucket
            .objects
            .extend(copy.into_iter().map(|(name, it)| (format!("{COPY}/{name}"), it)));
        Some(intact)
    }
}

struct Search<'a> {
    catalog: &'a Catalog,
    intact: &'a Intact,
    timeline: Id,
}

impl Search<'_> {
    fn source(&self) -> String {
        format!("{COPY}/{}", self.timeline)
    }

    fn a_revision(&self, span: Span) {
        let revision = with(|it| it.rng.random_range(span.first_revision..=span.last_revision));
        match restore(&self.source(), Until::Revision(revision)) {
            Ok((store, outcome)) => {
                assert_eq!(store.revision, revision);
                let is_detour = outcome.warnings.iter().any(|it| it.contains("damaged"));
                with(|world| is_detour.then(|| world.count("restored around damage", revision)));
            }
            Err(error) => {
                let has_it = |cluster: &Cluster, index: u64| {
                    cluster.log[index as usize - 1].entry.revision == revision
                };
                assert!(!self.reaches(has_it), "revision {revision} is intact: {error}");
                with(|world| world.count("refused for damage", &error));
            }
        }
    }

    /// The end of the listing, or a refusal: never an earlier moment.
    fn newest(&self, span: Span) {
        match restore(&self.source(), Until::Newest) {
            Ok((store, _)) => assert_eq!(store.revision, span.last_revision),
            Err(error) => {
                let segments = self.catalog.segments().map(|it| (it.timeline, it.last));
                let backups = self.catalog.backups().iter().map(|it| (it.timeline, it.index));
                let beats = self.catalog.heartbeats().iter().map(|it| (it.timeline, it.index));
                let own = segments.chain(backups).chain(beats).filter(|it| it.0 == self.timeline);
                let end = own.map(|it| it.1).max();
                let is_intact = self.reaches(|_, index| Some(index) == end);
                assert!(!is_intact, "the newest moment is intact: {error}");
            }
        }
    }

    fn a_time(&self, span: Span) {
        let unix_ms = with(|world| {
            let (from_ms, to_ms) = match world.has_wrong_clocks() {
                true => (crate::world::START_MS, world.now_ms),
                false => (span.first_ms, span.last_ms.max(span.first_ms)),
            };
            world.rng.random_range(from_ms..=to_ms)
        });
        match restore(&self.source(), Until::Time(unix_ms)) {
            Ok((store, outcome)) => check_time(unix_ms, &store, &outcome),
            Err(error) if check_choices(&error, false) => {}
            Err(error) => {
                let is_intact = self.spans(unix_ms);
                assert!(!is_intact, "the log before and after {unix_ms} is intact: {error}");
            }
        }
    }

    /// Whether a way leads from a backup that is well before the time to a write well after it.
    fn spans(&self, unix_ms: i64) -> bool {
        const MARGIN_MS: i64 = 5000;
        with(|world| {
            let is_dated = |cluster: &Cluster, manifest: &Manifest| {
                let made_ms = world.checkpoints_ms.get(&manifest.name.index).copied();
                let has_times = cluster.log.iter().all(|it| !it.is_mislabelled);
                has_times && made_ms.is_some_and(|it| it + MARGIN_MS < unix_ms)
            };
            self.ways(world).any(|(cluster, manifest, last)| {
                let end = &cluster.log[last as usize - 1];
                is_dated(cluster, &manifest) && end.true_ms > unix_ms + MARGIN_MS
            })
        })
    }

    /// Whether a way leads to an entry for which `is_wanted` holds.
    fn reaches(&self, is_wanted: impl Fn(&Cluster, u64) -> bool) -> bool {
        with(|world| {
            self.ways(world).any(|(cluster, manifest, last)| {
                (manifest.name.index..=last).any(|index| is_wanted(cluster, index))
            })
        })
    }

    /// Each intact backup, with its history, and the last entry to which intact segments lead. If
    /// two histories have written to the timeline, a restore offers only one, and the search none.
    fn ways<'w>(&self, world: &'w World) -> impl Iterator<Item = (&'w Cluster, Manifest, u64)> {
        let is_of = |cluster: &Cluster, index: u64, checksum: Id| {
            let own = cluster.log.get(index as usize - 1);
            own.is_some_and(|it| it.entry.position().agrees_with(checksum))
        };
        let segments = self.catalog.segments().filter(|it| it.timeline == self.timeline);
        let segments: Vec<SegmentName> = segments.collect();
        let backups = self.catalog.backups().iter().filter(|it| it.timeline == self.timeline);
        let manifest = |bytes: &Bytes| -> Manifest {
            serde_json::from_slice(bytes.split(|it| *it == b'\n').next().unwrap()).unwrap()
        };
        let manifests: Vec<_> =
            backups.filter_map(|it| self.intact.get(&it.path())).map(manifest).collect();
        let cluster = world.clusters.iter().find(|cluster| {
            segments.iter().all(|it| is_of(cluster, it.last, it.checksum))
                && manifests.iter().all(|it| is_of(cluster, it.name.index, it.checksum))
        });
        let is_whole = |manifest: &Manifest| {
            let mut pieces = manifest.files.iter().flat_map(|file| &file.pieces);
            pieces.all(|hash| self.intact.contains_key(&format!("files/{}/{hash}", Id(0))))
        };
        let way = |manifest: Manifest| {
            let mut last = manifest.name.index;
            let is_next = |segment: &SegmentName, last: u64| {
                segment.first <= last + 1
                    && last < segment.last
                    && self.intact.contains_key(&segment.path())
            };
            while let Some(next) = segments.iter().find(|it| is_next(it, last)) {
                last = next.last;
            }
            Some((cluster?, manifest, last))
        };
        manifests
            .iter()
            .filter(|it| is_whole(it))
            .cloned()
            .filter_map(way)
            .collect::<Vec<_>>()
            .into_iter()
    }
}
