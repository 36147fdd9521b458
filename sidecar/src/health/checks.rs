//! What each check means, and what to do when it fails.

struct Row {
    name: &'static str,
    /// What is true when the check succeeds.
    meaning: &'static str,
    /// What a failure means for clients, and what to do.
    advice: &'static str,
}

const ROWS: [Row; 17] = [
    Row {
        name: "observed",
        meaning: "the sidecar has a recent response from core",
        advice: "Read the end of core's log, and start core if it has exited: the sidecar does not. \
                 For exit code 65 see docs/operations/members.md, \"A member exits with code 65\".",
    },
    Row {
        name: "answering",
        meaning: "core responds to the sidecar",
        advice: "Core has stopped responding to the sidecar. Check whether a CPU limit starves it; \
                 the other members report that. Otherwise restart core.",
    },
    Row {
        name: "ticking",
        meaning: "the consensus loop makes progress",
        advice: "Core responds, but its consensus loop is stuck: restart core.",
    },
    Row {
        name: "applying",
        meaning: "core applies committed entries",
        advice: "Core responds, but applies no writes: restart core.",
    },
    Row {
        name: "opened",
        meaning: "core has opened its store",
        advice: "Core does not serve clients yet. Wait while the phase changes.",
    },
    Row {
        name: "serving",
        meaning: "core is neither starting nor stopping",
        advice: "Core does not serve clients. Wait if it is starting or stopping, or see the other findings.",
    },
    Row {
        name: "data_corruption",
        meaning: "there is no alarm CORRUPT",
        advice: "Members have different data, and no majority agrees: writes are refused. Choose the \
                 member to keep: docs/operations/recovery.md, \"Clear the CORRUPT alarm\".",
    },
    Row {
        name: "space",
        meaning: "there is no alarm NOSPACE",
        advice: "Core refuses writes; reads and deletes work. The list of alarms has the commands that \
                 free space.",
    },
    Row {
        name: "linearizable_read",
        meaning: "a linearizable read has completed recently",
        advice: "Writes and linearizable reads require a majority that has elected a leader. If no \
                 other finding gives the cause, check this member's disk, and its connections to \
                 the other members.",
    },
    Row {
        name: "accepting",
        meaning: "core accepts new connections",
        advice: "Connected clients are served. Look for a client that leaks connections, or raise \
                 core's limit of open files.",
    },
    Row {
        name: "serializable_read",
        meaning: "core can read its own store",
        advice: "Core could not read its own store: look at its log and at the disk.",
    },
    Row {
        name: "non_learner",
        meaning: "the member has a vote",
        advice: "A learner serves only serializable reads until it is promoted.",
    },
    Row {
        name: "caught_up",
        meaning: "the member has applied nearly all writes once since its start",
        advice: "The member has started and applies the writes that it missed: wait.",
    },
    Row {
        name: "disk_responds",
        meaning: "the disk completes core's calls",
        advice: "Writes wait for the disk, and time out. Check the volume and the kernel's log; a \
                 restart does not help.",
    },
    Row {
        name: "writable",
        meaning: "core can write to the data directory",
        advice: "Look at the mount of the data directory, its permissions and the disk.",
    },
    Row {
        name: "disk",
        meaning: "the disk has enough free space",
        advice: "Core refuses writes before the disk is full. Compact, delete keys or expand the \
                 volume: then core clears the alarm itself.",
    },
    Row {
        name: "client_port",
        meaning: "the client port accepts connections at the pod's address",
        advice: "If core serves, it listens on another address than the pod's: set the chart's \
                 core.listenHost to 0.0.0.0.",
    },
];

fn row(check: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.name == check)
}

/// What is true when the check succeeds; empty for an unknown check.
pub fn meaning(check: &str) -> &'static str {
    row(check).map_or("", |row| row.meaning)
}

/// The name of a check as it is displayed. The probes and the JSON keep the original names, for
/// compatibility.
pub fn label(check: &str) -> &str {
    match check {
        "observed" => "recent status",
        "answering" => "responsive",
        "ticking" => "consensus loop",
        "applying" => "apply loop",
        "opened" => "store open",
        other => other,
    }
}

/// What to do when the check fails; empty for an unknown check.
pub fn advice(check: &str, is_in_pod: bool) -> &'static str {
    if is_in_pod && ["observed", "answering", "ticking", "applying"].contains(&check) {
        return "Read core's log: kubectl logs POD -c core, with --previous after a restart. Kubelet \
             restarts a core that has exited, or fails its liveness probe.";
    }
    row(check).map_or("", |row| row.advice)
}
