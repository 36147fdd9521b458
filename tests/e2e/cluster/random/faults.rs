//! The faults, and what each of them affects.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// `kill -9` of a minority, or of the only member.
    Kill,
    KillAll,
    /// SIGTERM.
    Stop,
    /// SIGTERM of one member after the other.
    RollingRestart,
    /// SIGSTOP.
    Freeze,
    /// Core crashes between two steps of a write.
    Crash,
    /// A thread of core waits between two steps of a write.
    Pause,
    PowerCut,
    PowerCutAll,
    /// Nothing that others send arrives.
    Deafen,
    /// Nothing that it sends arrives.
    Mute,
    /// Neither it nor the others reach each other.
    Cut,
    /// The same for longer than the request timeout.
    LongCut,
    /// A slow network in one direction, or in both.
    Delay,
    /// The sites do not reach each other.
    CutSites,
    /// Another program takes the space of the volume.
    FillDisk,
    /// Every write and sync waits.
    HangDisk,
    /// Each sync takes up to 2 s longer.
    SlowDisk,
    /// No sync of a site returns.
    StallAllDisks,
    /// Other threads take most of the CPU time of the machine, and so of both sites.
    Overload,
    /// The time of day of some members jumps by up to ten days.
    ClockJump,
    ObjectStoreOutage,
    /// Core starts with one wrong setting.
    WrongSetting,
    /// `kill -9`, and the data directory is gone.
    Wipe,
    /// A member is removed, and a new one is added in its place.
    ReplaceMember,
    /// A copy of a data directory starts at a new URL. Afterwards, the member is replaced.
    Clone,
    MoveLeader,
    Compaction,
    /// A member of the last release restarts with the programs under test.
    Upgrade,
    /// The standby takes over, and the primary becomes its standby.
    ChangeSites,
}

/// A part of a member. Two faults do not affect the same one at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Process,
    Network,
    Disk,
    Clock,
    /// The connections to the other site.
    Wan,
    ObjectStore,
}

/// Which members of a site a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    One,
    Minority,
    /// Any number, and often all.
    Any,
    /// All whose parts no other fault affects.
    All,
}

impl Fault {
    pub(super) const ALL: [Self; 30] = [
        Self::Kill,
        Self::KillAll,
        Self::Stop,
        Self::RollingRestart,
        Self::Freeze,
        Self::Crash,
        Self::Pause,
        Self::PowerCut,
        Self::PowerCutAll,
        Self::Deafen,
        Self::Mute,
        Self::Cut,
        Self::LongCut,
        Self::Delay,
        Self::CutSites,
        Self::FillDisk,
        Self::HangDisk,
        Self::SlowDisk,
        Self::StallAllDisks,
        Self::Overload,
        Self::ClockJump,
        Self::ObjectStoreOutage,
        Self::WrongSetting,
        Self::Wipe,
        Self::ReplaceMember,
        Self::Clone,
        Self::MoveLeader,
        Self::Compaction,
        Self::Upgrade,
        Self::ChangeSites,
    ];

    pub(super) fn parts(self) -> &'static [Part] {
        match self {
            Self::Kill
            | Self::KillAll
            | Self::Freeze
            | Self::WrongSetting
            | Self::Wipe
            | Self::ReplaceMember
            | Self::Clone => &[Part::Process],
            // A process neither stops nor dies while its volume is frozen.
            Self::Stop
            | Self::RollingRestart
            | Self::Upgrade
            | Self::PowerCut
            | Self::PowerCutAll
            | Self::HangDisk => &[Part::Process, Part::Disk],
            Self::Deafen | Self::Mute | Self::Cut | Self::LongCut | Self::Delay => &[Part::Network],
            Self::FillDisk | Self::SlowDisk | Self::StallAllDisks => &[Part::Disk],
            Self::ClockJump => &[Part::Clock],
            Self::CutSites => &[Part::Wan],
            Self::ObjectStoreOutage => &[Part::ObjectStore],
            Self::Crash
            | Self::Pause
            | Self::Overload
            | Self::MoveLeader
            | Self::Compaction
            | Self::ChangeSites => &[],
        }
    }

    pub(super) fn extent(self) -> Extent {
        match self {
            Self::KillAll
            | Self::RollingRestart
            | Self::PowerCutAll
            | Self::CutSites
            | Self::StallAllDisks
            | Self::Overload
            | Self::ObjectStoreOutage
            | Self::MoveLeader
            | Self::ChangeSites => Extent::All,
            Self::Kill
            | Self::Freeze
            | Self::PowerCut
            | Self::Deafen
            | Self::Mute
            | Self::Cut
            | Self::LongCut
            | Self::Delay
            | Self::ClockJump => Extent::Minority,
            Self::SlowDisk => Extent::Any,
            _ => Extent::One,
        }
    }

    /// Whether every member must go on renewing leases.
    pub(super) fn spares_renewals(self) -> bool {
        matches!(
            self,
            Self::SlowDisk
                | Self::StallAllDisks
                | Self::ClockJump
                | Self::ObjectStoreOutage
                | Self::Compaction
        )
    }

    /// A site loses at most one disk in an episode.
    pub(super) fn loses_disk(self) -> bool {
        matches!(self, Self::Wipe | Self::ReplaceMember | Self::Clone)
    }

    pub(super) fn hangs_disk(self) -> bool {
        matches!(self, Self::HangDisk | Self::StallAllDisks)
    }

    pub(super) fn needs_volume(self) -> bool {
        matches!(self, Self::PowerCut | Self::PowerCutAll | Self::FillDisk | Self::HangDisk)
    }

    pub(super) fn needs_peers(self) -> bool {
        self.loses_disk() || self == Self::MoveLeader
    }

    /// Whether the member can complete no linearizable read, if it has peers.
    pub(super) fn isolates(self) -> bool {
        matches!(self, Self::Deafen | Self::Mute | Self::Cut | Self::LongCut)
    }
}
