//! Asks the other pods of the StatefulSet what they are.

use std::time::Duration;

use metastore_domain::cluster::member::is_among;
use metastore_domain::cluster::siblings::{Sibling, Siblings};
use metastore_messages::peer::Introduction;
use metastore_settings::PodSettings;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::api::transport::handshake;
use crate::rpc::names::{DialError, DialFailure};

/// Seven pods may vote, and a StatefulSet that is scaled too far may give two more a turn.
const ORDINALS: u32 = 9;
/// Once a member has responded, the others get this time: a dead pod must not delay a join.
const REST_TIMEOUT: Duration = Duration::from_millis(500);

/// Every other ordinal, within `limit`.
pub(super) async fn survey(pod: &PodSettings, limit: Duration) -> Siblings {
    let others = (0..ORDINALS).filter(|ordinal| *ordinal != pod.ordinal);
    let ask = |at| {
        let (name, url) = (pod.name_of(at), pod.url_of(at));
        async move { (at, sibling(&name, &url, handshake(&url, Introduction::default()).await)) }
    };
    let mut calls: JoinSet<_> = others.clone().map(ask).collect();
    let silent = |at| (at, Sibling::Unreachable("no response in time".to_owned()));
    let (mut siblings, mut until) =
        (others.map(silent).collect::<Siblings>(), Instant::now() + limit);
    while let Ok(Some(Ok((at, sibling)))) = timeout_at(until, calls.join_next()).await {
        if matches!(sibling, Sibling::Member { .. }) {
            until = until.min(Instant::now() + REST_TIMEOUT);
        }
        siblings.insert(at, sibling);
    }
    siblings
}

fn sibling(name: &str, url: &str, response: Result<Introduction, DialError>) -> Sibling {
    let response = match response {
        Ok(response) => response,
        Err(DialError { failure: DialFailure::UnknownName, .. }) => return Sibling::Absent,
        Err(DialError { failure: DialFailure::Unresolved, text }) => {
            return Sibling::Unresolved(text);
        }
        Err(DialError { text, .. }) => return Sibling::Unreachable(text),
    };
    let Introduction { cluster_id, is_leader, agreed, peer_urls, .. } = response;
    if response.volume == 0 {
        Sibling::Starting
    } else if response.name != name || !(peer_urls.is_empty() || is_among(url, &peer_urls)) {
        Sibling::Unreachable("another pod has its last known address".to_owned())
    } else if cluster_id == 0 {
        Sibling::Empty
    } else {
        Sibling::Member { cluster_id, is_leader, agreed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_of_the_same_name_in_another_namespace_is_no_sibling() {
        let url = |namespace| format!("http://a-1.a.{namespace}:2380");
        let response = |namespace| Introduction {
            name: "a-1".to_owned(),
            volume: 1,
            cluster_id: 5,
            peer_urls: vec![url(namespace)],
            ..Introduction::default()
        };
        let seen = |namespace| sibling("a-1", &url("here"), Ok(response(namespace)));
        assert!(matches!(seen("here"), Sibling::Member { cluster_id: 5, .. }));
        assert!(matches!(seen("there"), Sibling::Unreachable(_)));
    }
}
