//! The settings of a member that is a pod of a StatefulSet, and the names and URLs of its siblings.

use std::path::PathBuf;
use std::time::Duration;

use super::restore::RestoreSettings;
use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::{ListedMember, parse, urls};

#[derive(Clone, Debug)]
pub struct PodSettings {
    pub stateful_set: String,
    pub ordinal: u32,
    url: UrlPattern,
    /// The number of pods in the Helm chart's values. `kubectl scale` does not change it.
    pub replicas: u32,
    /// Whether pods join and leave the cluster when the StatefulSet is scaled.
    pub manage_members: bool,
    /// The ConfigMap that records the cluster id. It is set only together with `manage_members`.
    pub cluster_config_map: Option<String>,
    pub kubernetes_url: Option<String>,
    pub service_account_dir: PathBuf,
    pub leave_timeout: Duration,
    /// Whether a pod with damaged data sets that data aside and joins again.
    pub auto_rejoin: bool,
    pub recover_from: Option<RecoverFrom>,
    pub restore: Option<RestoreSettings>,
}

/// The pod that becomes the only member after a majority is lost (METASTORE_RECOVER_FROM).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoverFrom {
    pub ordinal: u32,
    /// Counts the recoveries from this pod, from 1. Each number takes effect only once.
    pub number: u32,
}

/// The text before and after a pod's name in its peer URL. It is the same for all pods.
#[derive(Clone, Debug, Default)]
struct UrlPattern {
    before: String,
    after: String,
}

impl PodSettings {
    /// `None` outside a StatefulSet, and if the member's name or URLs are not those of a pod.
    pub(crate) fn parse(
        fields: &Fields,
        name: &str,
        peer_urls: &[String],
        errors: &mut Vec<ConfigError>,
    ) -> Option<Self> {
        let kubernetes_urls = fields.kubernetes_url.take_optional(errors, urls::advertised_urls);
        let recovery = fields.recover_from.take_optional(errors, parse_recover_from);
        // All values are parsed first, so that their errors are reported outside a StatefulSet too.
        // The fields that identify the pod are placeholders until they are derived below.
        let mut pod = Self {
            stateful_set: String::new(),
            ordinal: 0,
            url: UrlPattern::default(),
            replicas: fields.replicas.take(errors, parse::count(0..=u32::MAX)),
            manage_members: fields.manage_members.take(errors, parse::boolean),
            cluster_config_map: fields.cluster_config_map.take_optional(errors, parse_object_name),
            kubernetes_url: kubernetes_urls.and_then(|urls| urls.into_iter().next()),
            service_account_dir: fields.service_account_dir.take(errors, parse::text).into(),
            leave_timeout: fields.leave_timeout.take(errors, parse::duration),
            auto_rejoin: fields.auto_rejoin.take(errors, parse::boolean),
            recover_from: None,
            restore: RestoreSettings::parse(fields, errors),
        };
        if pod.cluster_config_map.is_some() && !pod.manage_members {
            let reason = "the sidecar does not use the Kubernetes API";
            let remedy = "set METASTORE_MANAGE_MEMBERS to true, or remove it";
            errors.push(fields.cluster_config_map.finding(reason, remedy));
        }
        let Some(stateful_set) = fields.stateful_set.take_optional(errors, parse::name) else {
            if pod.manage_members {
                let field = &fields.manage_members;
                let remedy = "set METASTORE_STATEFUL_SET";
                errors.push(field.finding("there is no StatefulSet to watch", remedy));
            }
            return None;
        };

        pod.stateful_set = stateful_set;
        if let Some((survivor_name, number)) = recovery {
            match pod.ordinal_of(&survivor_name) {
                Some(ordinal) => pod.recover_from = Some(RecoverFrom { ordinal, number }),
                None => {
                    let (reason, remedy) = pod.unknown_pod_texts();
                    errors.push(fields.recover_from.finding(reason, remedy));
                }
            }
        }
        refuse_other_member_lists(fields, errors);

        let Some(ordinal) = pod.ordinal_of(name) else {
            let (reason, remedy) = pod.unknown_pod_texts();
            errors.push(fields.name.finding(reason, remedy));
            return None;
        };
        let Some(url) = url_pattern(name, peer_urls) else {
            let reason = "the URLs of the other pods cannot be derived from it";
            let remedy = format!("write one URL such as http://{name}.SERVICE:2380");
            errors.push(fields.initial_advertise_peer_urls.finding(reason, remedy));
            return None;
        };
        Some(Self { ordinal, url, ..pod })
    }

    /// Returns the reason and the remedy of the error for a name that belongs to no pod.
    fn unknown_pod_texts(&self) -> (String, String) {
        let reason = format!("this is no pod of the StatefulSet {}", self.stateful_set);
        (reason, format!("write a name such as {}", self.name_of(0)))
    }

    pub fn name_of(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.stateful_set)
    }

    pub fn url_of(&self, ordinal: u32) -> String {
        format!("{}{}{}", self.url.before, self.name_of(ordinal), self.url.after)
    }

    /// Returns the ordinal of the pod that has one of these peer URLs, ignoring the scheme. Returns
    /// `None` for a member outside the StatefulSet.
    pub fn ordinal_at(&self, peer_urls: &[String]) -> Option<u32> {
        peer_urls.iter().find_map(|url| {
            let pod_name = urls::authority(url).strip_suffix(&self.url.after)?;
            self.ordinal_of(pod_name)
        })
    }

    /// The first `count` pods, sorted by name as every list of members is.
    pub fn first_members(&self, count: u32) -> Vec<ListedMember> {
        let listed = |ordinal| ListedMember {
            name: self.name_of(ordinal),
            peer_urls: vec![self.url_of(ordinal)],
        };
        let mut members: Vec<_> = (0..count).map(listed).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        members
    }

    /// Returns the ordinal in a pod's name. The name must be canonical: `set-02` is not pod 2.
    pub fn ordinal_of(&self, name: &str) -> Option<u32> {
        let ordinal = name.strip_prefix(&self.stateful_set)?.strip_prefix('-')?.parse().ok()?;
        (self.name_of(ordinal) == name).then_some(ordinal)
    }
}

/// Refuses the settings that list the members, because those are the pods of the StatefulSet.
fn refuse_other_member_lists(fields: &Fields, errors: &mut Vec<ConfigError>) {
    if fields.discovery_srv.is_given() {
        let reason = "a pod of a StatefulSet finds the other members by itself";
        errors.push(fields.discovery_srv.finding(reason, "remove it"));
    }
    if !fields.initial_cluster.text().is_empty() {
        let reason = "the members are the pods of METASTORE_STATEFUL_SET";
        errors.push(fields.initial_cluster.finding(reason, "remove one of the two variables"));
    }
}

/// Derives the pattern from this pod's peer URL. Returns `None` unless there is exactly one URL,
/// and the first label of its host is `name`.
fn url_pattern(name: &str, peer_urls: &[String]) -> Option<UrlPattern> {
    let [url] = peer_urls else { return None };
    let after = urls::authority(url).strip_prefix(name)?;
    if !after.starts_with(['.', ':']) {
        return None;
    }
    Some(UrlPattern { before: format!("{}://", urls::scheme(url)), after: after.to_owned() })
}

/// Parses the name of a Kubernetes object, which becomes part of a URL.
fn parse_object_name(text: &str) -> parse::Parsed<String> {
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_allowed = |it: char| is_alphanumeric(it) || it == '-' || it == '.';
    if text.starts_with(is_alphanumeric) && text.chars().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err(parse::refusal("not the name of an object", "use lower-case letters, digits, - and ."))
}

/// Parses METASTORE_RECOVER_FROM into a pod's name and the number of the recovery: `POD` is the
/// first recovery from that pod, and `POD:2` is the second.
fn parse_recover_from(text: &str) -> parse::Parsed<(String, u32)> {
    let (name, number) = text.split_once(':').unwrap_or((text, "1"));
    let remedy = "write the name of a pod, or the value that its log gives for a further recovery";
    // The highest number is excluded, so that a further recovery can always be numbered.
    let parse_number = parse::count(1..=u32::MAX - 1);
    let number =
        parse_number(number).map_err(|_| parse::refusal("no number follows the colon", remedy))?;
    Ok((parse::name(name)?, number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_with;

    const URL: &str = "METASTORE_INITIAL_ADVERTISE_PEER_URLS";

    fn pod(changed: &[(&str, &str)]) -> Result<PodSettings, Vec<String>> {
        let usual = [
            ("METASTORE_STATEFUL_SET", "a-1"),
            ("METASTORE_NAME", "a-1-2"),
            (URL, "http://a-1-2.a-1-headless.ns:2380"),
        ];
        let kept = usual.into_iter().filter(|it| changed.iter().all(|other| other.0 != it.0));
        let lines = kept.chain(changed.iter().copied()).map(|(a, b)| (a.to_owned(), b.to_owned()));
        match read_with([], lines) {
            Ok((settings, _)) => Ok(settings.pod.unwrap()),
            Err(errors) => Err(errors.into_iter().map(|error| error.variable).collect()),
        }
    }

    #[test]
    fn siblings_have_the_url_of_this_pod_with_their_name() {
        let pod = pod(&[("METASTORE_RECOVER_FROM", "a-1-0")]).unwrap();
        assert_eq!(
            (pod.ordinal, pod.recover_from),
            (2, Some(RecoverFrom { ordinal: 0, number: 1 }))
        );
        assert_eq!(pod.url_of(10), "http://a-1-10.a-1-headless.ns:2380");
        assert_eq!(pod.ordinal_at(&[pod.url_of(10)]), Some(10));
        for other in ["a-1-2.a-1-headless.other:2380", "a-1-02.a-1-headless.ns:2380", "a-1:2380"] {
            assert_eq!(pod.ordinal_at(&[format!("http://{other}")]), None, "{other}");
        }
    }

    #[test]
    fn siblings_are_called_by_the_advertised_scheme_and_known_by_either() {
        let pod =
            pod(&[(URL, "https://a-1-2.a:2380"), ("METASTORE_PEER_AUTO_TLS", "true")]).unwrap();
        assert_eq!(pod.url_of(0), "https://a-1-0.a:2380");
        assert_eq!(pod.ordinal_at(&["http://a-1-1.a:2380".to_owned()]), Some(1));
    }

    #[test]
    fn a_name_or_url_that_is_not_a_pods_is_an_error() {
        for (variable, text) in [
            ("METASTORE_NAME", "a-1"),
            ("METASTORE_NAME", "a-1-x"),
            (URL, "http://a-1-22.a-1-headless.ns:2380"),
            (URL, "http://a-1-2.a:2380,http://a-1-2.b:2380"),
            ("METASTORE_RECOVER_FROM", "b-0"),
            ("METASTORE_RECOVER_FROM", "a-1-0:0"),
            ("METASTORE_RECOVER_FROM", "a-1-0:"),
            ("METASTORE_INITIAL_CLUSTER", "a-1-2=http://a-1-2.a-1-headless.ns:2380"),
        ] {
            assert_eq!(pod(&[(variable, text)]).unwrap_err(), [variable], "{text}");
        }
    }
}
