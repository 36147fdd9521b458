//! Why a member stops, or a command fails.

/// A failure after which a member or a command cannot continue.
///
/// A refusal that all members agree on is a [`super::Rejection`], and never a fault.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}{}", .kind.label(), self.message())]
pub struct Fault {
    pub kind: FaultKind,
    /// Names the file or the row, and says what is wrong.
    pub detail: String,
    /// What to do. A caller that knows more may add to it.
    pub remedies: Vec<Remedy>,
}

/// The kind of a fault decides the exit code of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    /// A setting, an argument, or a file that one of them names is wrong.
    Setting,
    /// A backup is encrypted, and its key was not given.
    Encrypted,
    /// The data is damaged, missing, of another program, or of a newer version of this one.
    Corrupt,
    /// The rows are damaged or missing, and the raft log is not affected. A member of a cluster
    /// replaces them with a snapshot.
    DamagedRows,
    /// A location contains no backup at all.
    NoBackup,
    /// The disk failed a read or a write.
    Disk,
    /// There was no space for a write: on the volume (ENOSPC), or in a quota of it (EDQUOT).
    Full,
    /// The system gives core too few threads, open files or memory.
    System,
    /// Core cannot acquire a directory, a port or a socket, usually because another process holds
    /// it.
    InUse,
    /// A command cannot read a data directory, because its core is running.
    CoreIsRunning,
    /// A cluster, an object store or a name server does not respond, or cannot do this now.
    Unavailable,
    /// Something else that core needs cannot be used, for example its data directory is a file.
    Unusable,
}

/// What the operator can do about a fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Remedy {
    /// The data is damaged or missing.
    #[error(
        "restore from a backup or from other members: docs/operations/recovery.md, \"Damaged data\""
    )]
    Restore,
    #[error("run the newer version of metastore that wrote it")]
    RunNewerVersion,
    #[error("free space or enlarge the volume: docs/operations/space.md, \"Full disk\"")]
    FreeSpace,
    #[error("{0}")]
    Other(String),
}

impl From<&str> for Remedy {
    fn from(text: &str) -> Self {
        Self::Other(text.to_owned())
    }
}

impl FaultKind {
    /// The exit code of a process that stops for this reason (sysexits.h).
    pub const fn exit_code(self) -> i32 {
        match self {
            Self::Setting | Self::Encrypted => 64,
            Self::Corrupt | Self::DamagedRows | Self::NoBackup => 65,
            Self::InUse | Self::CoreIsRunning | Self::Unavailable => 69,
            Self::System => 71,
            Self::Disk | Self::Full | Self::Unusable => 74,
        }
    }

    /// The first words of the error text. Where it is empty, the detail says everything.
    const fn label(self) -> &'static str {
        match self {
            Self::Corrupt | Self::DamagedRows | Self::NoBackup => "unusable data: ",
            Self::Disk => "disk fault: ",
            Self::Full => "full disk: ",
            _ => "",
        }
    }
}

impl Fault {
    pub fn new(kind: FaultKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into(), remedies: Vec::new() }
    }

    pub fn corrupt(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Corrupt, detail)
    }

    pub fn disk(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Disk, detail)
    }

    pub fn full(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Full, detail)
    }

    pub fn setting(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Setting, detail)
    }

    pub fn system(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::System, detail)
    }

    pub fn in_use(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::InUse, detail)
    }

    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Unavailable, detail)
    }

    pub fn unusable(detail: impl Into<String>) -> Self {
        Self::new(FaultKind::Unusable, detail)
    }

    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<Remedy>) -> Self {
        self.remedies.push(remedy.into());
        self
    }

    /// The detail and the remedies, without the label of the kind.
    pub fn message(&self) -> String {
        self.detail_with(|_remedy| true)
    }

    /// The message without the remedies that concern this member's own data. Use it if the fault is
    /// in data from another member, or if core repairs the damage by itself.
    pub fn cause(&self) -> String {
        self.detail_with(|remedy| !matches!(remedy, Remedy::Restore | Remedy::RunNewerVersion))
    }

    fn detail_with(&self, is_shown: impl Fn(&&Remedy) -> bool) -> String {
        let remedies = self.remedies.iter().filter(is_shown);
        remedies.fold(self.detail.clone(), |text, remedy| format!("{text}; {remedy}"))
    }

    /// Whether the data of other members would repair the fault.
    pub fn needs_restore(&self) -> bool {
        self.remedies.contains(&Remedy::Restore)
    }

    /// Reclassifies a `Corrupt` fault as `DamagedRows`, which a snapshot from another member
    /// repairs. Other faults are returned unchanged.
    #[must_use]
    pub fn into_damaged_rows(self) -> Self {
        match self.kind {
            FaultKind::Corrupt => Self { kind: FaultKind::DamagedRows, ..self },
            _ => self,
        }
    }

    pub fn is_damaged_rows(&self) -> bool {
        self.kind == FaultKind::DamagedRows
    }

    pub fn is_disk_full(&self) -> bool {
        self.kind == FaultKind::Full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_advice_changes_neither_the_need_for_a_restore_nor_the_exit_code() {
        let fault = Fault::corrupt("a file").with_remedy(Remedy::Restore).with_remedy("or wait");
        assert!(fault.needs_restore() && fault.kind.exit_code() == 65);
        assert_eq!(
            fault.to_string(),
            format!("unusable data: a file; {}; or wait", Remedy::Restore)
        );
        assert_eq!(fault.cause(), "a file; or wait");
        assert!(!Fault::corrupt(format!("a file; {}", Remedy::Restore)).needs_restore());
    }
}
