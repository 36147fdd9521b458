//! What the process waits for before it can serve.

/// The default value means that it waits for nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Waiting {
    /// A sentence for the operator.
    pub reason: String,
    /// Whether this pod has no data, so that a rollout loses nothing by deleting it.
    pub has_no_data: bool,
    /// If this pod has no data, the pods that it waits for because they may have data and do not
    /// respond.
    pub silent_pods: Vec<String>,
}

impl Waiting {
    /// The reason is "this pod has no data, and ", followed by the clause `and`.
    pub fn this_pod_has_no_data(and: &str) -> Self {
        Self { has_no_data: true, ..format!("this pod has no data, and {and}").into() }
    }

    /// The reason is "no pod has data, and ", followed by the clause `and`.
    pub fn no_pod_has_data(and: &str) -> Self {
        Self { has_no_data: true, ..format!("no pod has data, and {and}").into() }
    }
}

impl From<String> for Waiting {
    fn from(reason: String) -> Self {
        Self { reason, ..Self::default() }
    }
}
