//! Discovers the initial members of a cluster from DNS SRV records, as etcd's `--discovery-srv`
//! does. Only a member without data uses this.
//!
//! The initial members must agree on one list, but SRV records contain no member names. The list
//! therefore names each member by its host and port. A member publishes its real name later, when
//! the cluster has a leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::proto::rr::RData;
use metastore_domain::Fault;
use metastore_settings::{DiscoverySettings, ListedMember};
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The timeout of one DNS lookup.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Discovery fails with more records than this, because they cannot all belong to one cluster.
const RECORDS_MAX: usize = 32;

/// The scheme of each `host:port`.
type Records = BTreeMap<String, &'static str>;

/// The `host:port` of a record, and that of an advertised URL with the same scheme.
struct Candidate<'a> {
    record: &'a String,
    own_authority: &'a str,
}

/// Returns the members that DNS lists, and this member's name in that list. `advertised` contains
/// this member's peer URLs, which must match exactly one record.
pub(crate) async fn discover(
    discovery: &DiscoverySettings,
    advertised: &[String],
) -> Result<(Vec<ListedMember>, String), Fault> {
    let records = look_up(discovery, advertised).await?;
    let member = |(name, scheme): (&String, &&str)| ListedMember {
        name: name.clone(),
        peer_urls: vec![format!("{scheme}://{name}")],
    };
    let cluster: Vec<_> = records.iter().map(member).collect();
    let urls = cluster.iter().flat_map(|it| it.peer_urls.clone()).collect::<Vec<_>>().join(",");
    let own = own_records(&records, advertised).await;
    let [name] = own.as_slice() else {
        return Err(Fault::setting(format!(
            "{} of the SRV records of {} ({urls}) lead to this member's peer URL {}, and exactly \
             one must; correct the records, or METASTORE_INITIAL_ADVERTISE_PEER_URLS",
            own.len(),
            discovery.domain,
            advertised.join(",")
        )));
    };
    tracing::info!(domain = discovery.domain, members = urls, "DNS lists the first members");
    Ok((cluster, name.clone()))
}

/// Looks up the SRV names for `https` and `http`. As in etcd, one of the two lookups may fail.
async fn look_up(discovery: &DiscoverySettings, advertised: &[String]) -> Result<Records, Fault> {
    let resolver = Resolver::builder_tokio().and_then(|it| it.build()).map_err(|error| {
        Fault::unavailable(format!("cannot ask DNS: {error}; check /etc/resolv.conf"))
    })?;
    let mut records = Records::new();
    let mut failures = Vec::new();
    for (scheme, name) in discovery.records() {
        let found = match timeout(TIMEOUT, resolver.srv_lookup(name.as_str())).await {
            Ok(Ok(found)) => found,
            Ok(Err(error)) if error.is_no_records_found() => {
                failures.push(format!("{name}: no records"));
                continue;
            }
            Ok(Err(error)) => {
                failures.push(format!("{name}: {error}"));
                continue;
            }
            Err(_elapsed) => {
                failures.push(format!("{name}: no response"));
                continue;
            }
        };
        let is_own_scheme = advertised.iter().any(|it| it.split(':').next() == Some(scheme));
        for answer in found.answers() {
            let RData::SRV(srv) = &answer.data else { continue };
            let host = srv.target.to_ascii().trim_end_matches('.').to_ascii_lowercase();
            let authority = format!("{host}:{}", srv.port);
            // The target `.` means that the service does not exist.
            if host.is_empty() {
                continue;
            }
            // If a member is listed with both schemes, the scheme that this member advertises wins.
            if is_own_scheme || !records.contains_key(&authority) {
                records.insert(authority, scheme);
            }
        }
    }
    if !(1..=RECORDS_MAX).contains(&records.len()) {
        return Err(Fault::unavailable(format!(
            "DNS lists {} members ({}); add one SRV record for each member, or correct \
             METASTORE_DISCOVERY_SRV",
            records.len(),
            failures.join("; ")
        )));
    }
    Ok(records)
}

/// Finds the records that refer to this member. These are the records that equal an advertised URL.
/// If there are none, they are the records that have the scheme of an advertised URL and resolve to
/// one of its addresses.
async fn own_records(records: &Records, advertised: &[String]) -> Vec<String> {
    let mut candidates = Vec::new();
    for (own_scheme, own_authority) in advertised.iter().filter_map(|url| url.split_once("://")) {
        for (record, scheme) in records {
            if *scheme == own_scheme {
                candidates.push(Candidate { record, own_authority });
            }
        }
    }

    let equal = candidates.iter().filter(|it| it.record.eq_ignore_ascii_case(it.own_authority));
    let mut matches: Vec<_> = equal.map(|it| it.record.clone()).collect();
    if !matches.is_empty() {
        return matches;
    }
    for Candidate { record, own_authority } in candidates {
        let (listed, own) = tokio::join!(addresses(record), addresses(own_authority));
        if listed.iter().any(|it| own.contains(it)) && !matches.contains(record) {
            matches.push(record.clone());
        }
    }
    matches
}

/// Resolves `host:port`. A failure gives an empty list, because that member may not be running yet.
async fn addresses(authority: &str) -> Vec<SocketAddr> {
    match timeout(TIMEOUT, lookup_host(authority)).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}
