//! Warnings for a pod whose core cannot reach the other pods, each with a remedy. No I/O.

use metastore_messages::admin::ObserveResponse;
use metastore_settings::PodSettings;

use crate::health::response::is_unreachable;

/// If core has no leader, returns the names of the unreachable pods with lower ordinals, the
/// highest ordinal first.
///
/// Such pods can block a rollout: this pod is not ready without them, and the StatefulSet
/// controller replaces them only after this pod is ready.
pub(super) fn awaited_pods(pod: &PodSettings, response: &ObserveResponse) -> Vec<String> {
    let Some(consensus) = response.consensus.as_ref().filter(|it| it.leader_id == 0) else {
        return Vec::new();
    };
    let is_awaited = |name: &String| match consensus.members.as_slice() {
        // A core without data has no member list. It may wait for several reasons, so a pod counts
        // only if core names it as not responding.
        [] => consensus.silent_pods.contains(name),
        members => members.iter().any(|it| it.name == *name && is_unreachable(it)),
    };
    // If the pods are deleted in this order, the StatefulSet controller recreates each of them from
    // the new template.
    (0..pod.ordinal).rev().map(|at| pod.name_of(at)).filter(is_awaited).collect()
}

/// Advises the operator to delete the pods that this pod waits for. The advice is conditional,
/// because this pod cannot tell whether the others are down or the network has cut it off.
pub(super) fn deletion_advice(names: &[String]) -> String {
    format!(
        "this pod waits for other pods; if they are ready, check the network, and do not delete \
         them; if an earlier pod template keeps them from starting, and no rollout controller \
         replaces them, run: kubectl delete pod {} (without persistence, this deletes their data)",
        names.join(" ")
    )
}

/// Returns a warning if the cluster domain in the peer URL (the part after `.svc.`) differs from
/// the domain that kubelet has written into `resolv.conf`.
pub(super) fn wrong_domain_warning(peer_url: &str, resolv_conf: &str) -> Option<String> {
    let (host, _port) = peer_url.rsplit_once(':')?;
    let (_service, own) = host.rsplit_once(".svc.")?;
    let own = own.trim_end_matches('.');
    let search = resolv_conf.lines().filter_map(|line| line.strip_prefix("search"));
    let domains = search.flat_map(str::split_whitespace).filter_map(|it| it.strip_prefix("svc."));
    let domains: Vec<_> = domains.map(|it| it.trim_end_matches('.')).collect();
    if domains.contains(&own) {
        return None;
    }
    let actual = domains.first()?;
    Some(format!(
        "the names of the pods end in {own}, but the DNS domain of this cluster is {actual}, so \
         members may not find each other; upgrade the chart with clusterDomain={actual}"
    ))
}

#[cfg(test)]
mod tests {
    use metastore_messages::admin::Consensus;

    use super::*;

    #[test]
    fn a_pod_without_data_names_only_pods_that_do_not_answer() {
        let variables = [
            ("METASTORE_NAME", "a-2"),
            ("METASTORE_STATEFUL_SET", "a"),
            ("METASTORE_INITIAL_ADVERTISE_PEER_URLS", "http://a-2.a:2380"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        let pod = metastore_settings::review(variables, metastore_settings::read_file)
            .settings
            .pod
            .unwrap();
        let consensus = Consensus {
            waits_for: "these pods may have some: a-1 (the words do not count)".to_owned(),
            has_no_data: Some(true),
            silent_pods: vec!["a-0".to_owned(), "a-3".to_owned()],
            ..Consensus::default()
        };
        let response = ObserveResponse { consensus: Some(consensus), ..Default::default() };
        assert_eq!(awaited_pods(&pod, &response), ["a-0"]);
    }

    #[test]
    fn a_domain_is_wrong_only_if_kubelet_names_another() {
        let warning = |domain, search| {
            let resolv_conf = format!("nameserver 10.96.0.10\nsearch {search}\n");
            wrong_domain_warning(&format!("http://a-0.a.ns.svc{domain}:2380"), &resolv_conf)
        };
        let search = "ns.svc.k8s.test svc.k8s.test k8s.test corp.test";
        assert!(warning(".cluster.local", search).unwrap().ends_with("clusterDomain=k8s.test"));
        for (domain, search) in [(".k8s.test.", search), ("", search), (".other", "corp.test")] {
            assert_eq!(warning(domain, search), None, "{domain}");
        }
    }
}
