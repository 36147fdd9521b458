//! A finding states what is wrong, at which member, and what to do. `/report.json` and `/health`
//! return its JSON, so the names of its fields and kinds must not change.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The page of the manual that has a section for each kind.
const RUNBOOKS: &str = "docs/operations/findings.md";

/// The kinds in the order in which they are listed: each cause is above its symptoms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    CpuThrottled,
    CoreDown,
    Starting,
    CertificateExpired,
    FilesDamaged,
    SlowDisk,
    LinkBroken,
    MemberStalled,
    MemberUnreachable,
    SlowNetwork,
    NoQuorum,
    NotReady,
    SidecarLost,
    CompactionOverdue,
    QuotaAlmostFull,
    NotHealthy,
    MemberBehind,
    CallsTimeOut,
    StandbyStopped,
    StandbyDiffers,
    StandbyTaskFailing,
    StandbyLagging,
    PrefixQuotaFull,
    CallsRefused,
    MemoryLow,
    ConnectionsRefused,
    DiskLow,
    PrefixQuotaAlmostFull,
    ClockSkew,
    DataSetAside,
    BackupFailing,
    BackupHistory,
    TlsReloadFailed,
    CertificateExpiring,
    /// Pods need the attention of an operator.
    Kubernetes,
    /// A kind of a later release, in a report that `status` reads.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Kind {
    /// The name in JSON, in the metric and in the manual.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// For information only. The banner of the status page stays green.
    Notice,
    Warning,
    Critical,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    pub level: Severity,
    /// The name of the member; `null` if the finding concerns the whole cluster.
    pub member: Option<String>,
    /// The words for the banner, such as `Slow disk`.
    pub title: String,
    /// What was observed, with its figures.
    pub evidence: String,
    /// What it means for clients, and what to do.
    pub advice: String,
    /// A section of the manual.
    pub runbook: String,
}

impl Finding {
    /// A warning about the whole cluster.
    pub(super) fn new(kind: Kind, title: &str, evidence: impl Into<String>, advice: &str) -> Self {
        Self {
            kind,
            level: Severity::Warning,
            member: None,
            title: title.to_owned(),
            evidence: evidence.into(),
            advice: advice.to_owned(),
            runbook: format!("{RUNBOOKS}#{kind}"),
        }
    }

    /// Attributes the finding to `member`. An empty name means no member: the sidecar does not know
    /// its member's name until core has responded.
    pub(super) fn about(self, member: &str) -> Self {
        Self { member: Some(member.to_owned()).filter(|name| !name.is_empty()), ..self }
    }

    pub(super) fn at(self, level: Severity) -> Self {
        Self { level, ..self }
    }

    pub fn is_problem(&self) -> bool {
        self.level > Severity::Notice
    }

    /// The evidence, after the name of its member.
    pub fn sentence(&self) -> String {
        match &self.member {
            Some(member) => format!("{member}: {}", self.evidence),
            None => self.evidence.clone(),
        }
    }
}
