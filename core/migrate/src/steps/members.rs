//! Reads and writes lists of members. A list comes from an `--initial-cluster` value, from a
//! server's settings, or from the data of a stopped metastore.

use std::collections::BTreeMap;

use metastore_settings::ListedMember;
use serde::Deserialize;

use crate::failure::{OnPath, Result, fail};
use crate::host::{Service, programs};
use crate::rules::Member;

/// Formats the members as a value for `--initial-cluster`.
pub(super) fn format_list(members: &[Member]) -> String {
    let pairs = members.iter().flat_map(|Member { name, peer_urls, .. }| {
        peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    pairs.collect::<Vec<_>>().join(",")
}

/// Parses a value of `--initial-cluster`. The members are sorted by name.
pub(super) fn parse(list: &str) -> Result<Vec<Member>> {
    let mut urls = BTreeMap::<_, Vec<_>>::new();
    for pair in list.split(',') {
        let Some((name, url)) = pair.split_once('=').filter(|(_name, url)| url.contains("://"))
        else {
            fail!("{list} is not a list such as a=http://host-a:2380,b=http://host-b:2380");
        };
        urls.entry(name.trim()).or_default().push(url.trim().to_owned());
    }
    Ok(urls.into_iter().map(|(name, peer_urls)| Member::new(name, peer_urls, &[])).collect())
}

/// Returns the members in the service's `--initial-cluster`, sorted by name. etcd ignores that
/// setting once it has data, so the list may be outdated.
pub(super) fn configured(service: &Service) -> Vec<Member> {
    // The settings do not contain the client ports of other members. They usually equal this
    // member's.
    let own = &service.settings.member;
    let member = |listed: &ListedMember| {
        Member::new(&listed.name, listed.peer_urls.clone(), &own.advertise_client_urls)
    };
    let mut members: Vec<_> = own.cluster.iter().map(member).collect();
    members.sort();
    members
}

pub(super) fn named<'m>(members: &'m [Member], name: &str) -> Option<&'m Member> {
    members.iter().find(|member| member.name == name)
}

pub(super) fn without<'m>(members: &'m [Member], name: &str) -> Vec<&'m Member> {
    members.iter().filter(|member| member.name != name).collect()
}

/// The part of `metastore-core inspect --json` that names the members.
#[derive(Deserialize)]
struct Inspected {
    member_id: String,
    members: Vec<StoredMember>,
}

#[derive(Deserialize)]
struct StoredMember {
    id: String,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
}

/// The members that a data directory lists.
#[derive(Default)]
pub(super) struct Stored {
    /// The member that owns the data directory.
    pub own: Option<Member>,
    pub others: Vec<Member>,
}

/// Reads the members from the data directory of a stopped metastore. This requires no connection,
/// login or quorum.
pub(super) fn stored(metastore: &Service) -> Result<Stored> {
    let data = &metastore.data;
    // With `--key`, the command shows the history of that key instead of scanning all keys. Which
    // key is named does not matter here.
    let mut inspect = programs::command("metastore-core", &["inspect", "--json", "--key", "none"])?;
    inspect.arg(data).arg("--scratch").arg(data.parent().unwrap_or(data));
    let printed = programs::output(&mut inspect)?;
    let inspected: Inspected = serde_json::from_str(&printed).on("inspect", data)?;
    let mut stored = Stored::default();
    for StoredMember { id, name, peer_urls, client_urls } in inspected.members {
        // A member that has never started has no name, so its id is used.
        let member =
            Member::new(if name.is_empty() { &id } else { &name }, peer_urls, &client_urls);
        if id == inspected.member_id {
            stored.own = Some(member);
        } else {
            stored.others.push(member);
        }
    }
    Ok(stored)
}
