//! What the process waits for before it can serve.

/// The default value means that it waits for nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Waiting {
    /// A sentence for the operator.
    pub reason: String,
    /// This is a pod without data, so a rollout loses nothing if it deletes the pod.
    pub has_no_data: bool,
    /// The pods that may have data and do not respond, if a pod without data waits for them.
    pub silent_pods: Vec<String>,
}

// Released rollout controllers search the reason for these two phrases, so they must not change.
impl Waiting {
    pub fn this_pod_has_no_data(and: &str) -> Self {
        Self { has_no_data: true, ..format!("this pod has no data, and {and}").into() }
    }

    pub fn no_pod_has_data(and: &str) -> Self {
        Self { has_no_data: true, ..format!("no pod has data, and {and}").into() }
    }
}

impl From<String> for Waiting {
    fn from(reason: String) -> Self {
        Self { reason, ..Self::default() }
    }
}
