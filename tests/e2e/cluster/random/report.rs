//! The timeline that a failure prints, and the totals of all runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

use metastore_messages::failpoints::{Action, Failpoint};
use time::OffsetDateTime;

use super::faults::Fault;

#[derive(Default)]
pub(super) struct Report {
    timeline: Vec<String>,
    /// For each fault, how often it was made, and how often it overlapped with another.
    faults: BTreeMap<Fault, [usize; 2]>,
    crashes: BTreeMap<Failpoint, usize>,
    pauses: BTreeSet<Failpoint>,
    pub progress_checks: usize,
    pub restores: usize,
    pub changes_of_sites: usize,
    pub voluntary_transfers: usize,
    pub writes: u64,
}

impl Report {
    /// `at_ms` is the clock of the clients' findings. The members' logs have the time of day.
    pub(super) fn note(&mut self, at_ms: i64, event: impl Display) {
        let (hour, minute, second, milli) = OffsetDateTime::now_utc().to_hms_milli();
        let time = format!("{hour:02}:{minute:02}:{second:02}.{milli:03}");
        self.timeline.push(format!("{at_ms:>7} ms  {time}  {event}"));
    }

    pub(super) fn take_timeline(&mut self) -> String {
        std::mem::take(&mut self.timeline).join("\n")
    }

    pub(super) fn count(&mut self, fault: Fault, has_overlapped: bool) {
        let [made, overlapped] = self.faults.entry(fault).or_default();
        *made += 1;
        *overlapped += usize::from(has_overlapped);
    }

    pub(super) fn reached(&mut self, point: Failpoint, action: Action) {
        match action {
            Action::Crash => *self.crashes.entry(point).or_default() += 1,
            Action::Pause(_) => drop(self.pauses.insert(point)),
        }
    }

    /// How often core has crashed at this point.
    pub(super) fn crashes_at(&self, point: Failpoint) -> usize {
        self.crashes.get(&point).copied().unwrap_or(0)
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = |column: usize| self.faults.values().map(|it| it[column]).sum::<usize>();
        writeln!(f, "{} faults, of which {} overlapped with another:", total(0), total(1))?;
        for fault in Fault::ALL {
            let [made, overlapped] = self.faults.get(&fault).copied().unwrap_or_default();
            writeln!(f, "{made:>6} {overlapped:>6}  {fault:?}")?;
        }
        let without = |has: &dyn Fn(&Failpoint) -> bool| -> Vec<_> {
            Failpoint::ALL.iter().filter(|point| !has(point)).collect()
        };
        writeln!(f, "crashes: {:?}", self.crashes)?;
        writeln!(f, "points without a crash: {:?}", without(&|it| self.crashes.contains_key(it)))?;
        writeln!(f, "points without a pause: {:?}", without(&|it| self.pauses.contains(it)))?;
        let Self { writes, progress_checks, restores, changes_of_sites, .. } = self;
        write!(f, "{writes} acknowledged writes, {progress_checks} checks of progress, ")?;
        write!(f, "{} voluntary leadership transfers, ", self.voluntary_transfers)?;
        write!(f, "{restores} restores, {changes_of_sites} changes of sites")
    }
}
