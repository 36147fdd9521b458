//! Parses and checks METASTORE_INITIAL_CLUSTER, the list of the members that bootstrap a cluster.

use std::collections::BTreeMap;

use crate::finding::Finding;
use crate::table::Fields;
use crate::value::{ListedMember, urls};

/// The members of METASTORE_INITIAL_CLUSTER; empty if it is not set. `advertised` are the URLs of
/// METASTORE_INITIAL_ADVERTISE_PEER_URLS, if that is set.
///
/// The list must contain this member, which would otherwise bootstrap a separate cluster. Whether
/// its entry leads to the advertised URLs may depend on DNS, and is not checked here.
pub(crate) fn listed(
    fields: &Fields,
    name: &str,
    advertised: Option<&[String]>,
) -> Result<Vec<ListedMember>, Box<Finding>> {
    let field = &fields.initial_cluster;
    if !field.is_given() {
        return Ok(Vec::new());
    }
    let refuse = |reason: String, remedy: String| Box::new(field.finding(reason, remedy));
    let cluster = urls::cluster(field.text()).map_err(|it| refuse(it.reason, it.remedy))?;
    if let Some(url) = find_shared_url(&cluster) {
        let remedy = "write for each member the URL at which it is reached";
        return Err(refuse(format!("two members have the URL {url}"), remedy.to_owned()));
    }
    let Some(own) = cluster.iter().find(|member| member.name == name) else {
        let urls = advertised.map_or(vec!["http://HOST:2380".to_owned()], <[String]>::to_vec);
        let pairs: Vec<_> = urls.iter().map(|url| format!("{name}={url}")).collect();
        let remedy = format!("add {}, or correct METASTORE_NAME", pairs.join(","));
        return Err(refuse(format!("it does not have this member, {name}"), remedy));
    };

    // Several members with the same name look like one member with several URLs, and each would
    // bootstrap its own cluster. As in etcd, a member that is listed with several URLs must
    // therefore advertise the same number of URLs.
    let count = own.peer_urls.len();
    if count > 1 && advertised.is_none_or(|urls| urls.len() != count) {
        let reason = format!(
            "{count} URLs have the name {name}: members with the same name would not form one cluster"
        );
        let remedy = format!(
            "give each member a name of its own; if they are one member, set {}={}",
            fields.initial_advertise_peer_urls.variable.name,
            own.peer_urls.join(",")
        );
        return Err(refuse(reason, remedy));
    }
    Ok(cluster)
}

/// A URL whose host and port belong to two members.
fn find_shared_url(cluster: &[ListedMember]) -> Option<&String> {
    let mut owners = BTreeMap::new();
    for member in cluster {
        for url in &member.peer_urls {
            let owner = *owners.entry(urls::authority(url)).or_insert(&member.name);
            if *owner != member.name {
                return Some(url);
            }
        }
    }
    None
}
