//! The members of the cluster.

/// What the cluster knows of a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    pub id: u64,
    /// Empty until the member has started and published its name.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
    /// The member is a learner that is promoted automatically when it has caught up.
    pub is_joining: bool,
    /// The random number that identifies the member's data directory (`bootstrap.rs`). It is 0 if
    /// the member was added but has not started.
    pub incarnation: u64,
}

impl Member {
    /// Whether a process has ever run with this id, as far as the cluster knows. The members that
    /// bootstrapped the cluster always count as started.
    pub fn has_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether one of the member's peer URLs has the same host and port as one of `peer_urls`.
    pub fn is_at(&self, peer_urls: &[String]) -> bool {
        shares_place(&self.peer_urls, peer_urls)
    }
}

/// Whether two URLs have the same host and port. The scheme is ignored, so that a member is still
/// recognized after it changes to TLS.
pub fn is_same_place<'u>(one: &'u str, other: &'u str) -> bool {
    let place = |url: &'u str| url.split_once("://").map_or(url, |(_scheme, place)| place);
    place(one) == place(other)
}

/// Whether one of `urls` has the host and port of `url`.
pub fn is_among(url: &str, urls: &[String]) -> bool {
    urls.iter().any(|other| is_same_place(url, other))
}

/// Whether two lists of URLs have a host and port in common.
pub fn shares_place(one: &[String], other: &[String]) -> bool {
    one.iter().any(|url| is_among(url, other))
}

/// A peer URL without its user and password.
pub fn without_user(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, address))) => format!("{scheme}://{address}"),
        _ => url.to_owned(),
    }
}
