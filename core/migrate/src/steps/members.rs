//! Lists of members: in the format of `--initial-cluster`, in settings, and in a stopped store.

use std::collections::BTreeMap;

use metastore_settings::ListedMember;
use serde::Deserialize;

use crate::failure::{OnPath, Result, fail};
use crate::host::{Service, programs};
use crate::rules::Member;

pub(super) fn listed(members: &[Member]) -> String {
    let pairs = members.iter().flat_map(|Member { name, peer_urls, .. }| {
        peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    pairs.collect::<Vec<_>>().join(",")
}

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

/// The first members in the settings. etcd ignores them once it has data, so they may be outdated.
pub(super) fn configured(service: &Service) -> Vec<Member> {
    // The settings do not name the client ports of the others, which usually are the same.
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

#[derive(Default)]
pub(super) struct Stored {
    pub own: Option<Member>,
    pub others: Vec<Member>,
}

/// A stopped store names its members without a connection, a login or a quorum.
pub(super) fn stored(metastore: &Service) -> Result<Stored> {
    let data = &metastore.data;
    let mut inspect = programs::command("metastore-core", &["inspect", "--json", "--key", "none"])?;
    inspect.arg(data).arg("--scratch").arg(data.parent().unwrap_or(data));
    let printed = programs::output(&mut inspect)?;
    let inspected: Inspected = serde_json::from_str(&printed).on("inspect", data)?;
    let mut stored = Stored::default();
    for StoredMember { id, name, peer_urls, client_urls } in inspected.members {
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
