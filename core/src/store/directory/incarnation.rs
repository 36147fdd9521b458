//! The file `VOLUME`. It distinguishes this data directory from any other at the same path, and
//! records how the cluster was created and at which peer URLs the directory was last used.

use std::path::Path;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;
use serde::{Deserialize, Serialize};

use super::identity_file::has_identity;
use super::record::Record;
use crate::disk::faults::damaged;

/// Identifies a data directory. A new directory at the same path is a different incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Incarnation {
    /// A random number other than 0.
    pub number: u64,
    /// The incarnation numbers of the cluster's first members, in the order of the members' names.
    /// It is empty until those members have agreed to create the cluster.
    pub agreed: Vec<u64>,
    /// The settings that the first members agreed on. They determine the ids and the initial state,
    /// even if the settings change later.
    #[serde(default)]
    pub environment: Option<Environment>,
    /// The directory has had data. If that data is lost, the directory must get a new incarnation,
    /// because its member may have acknowledged entries that it no longer has.
    #[serde(default)]
    pub is_used: bool,
    /// The peer URLs in this member's settings at the last start. It is empty if the member was
    /// alone, or has not started yet.
    #[serde(default)]
    pub advertised: Vec<String>,
    /// If this directory may be a copy, these URLs of its member list are not dialled, because the
    /// original cluster may still run there (`server/cluster/relocation.rs`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_urls: Vec<String>,
    /// The member has started with peer URLs that differ from `advertised`, so the member list may
    /// already contain the new URLs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moving: bool,
}

impl Incarnation {
    /// Whether the directory has ever had data. Earlier releases do not set `is_used`, but they
    /// store `advertised` once they have data.
    pub(super) fn has_had_data(&self) -> bool {
        self.is_used || !self.advertised.is_empty()
    }
}

/// The settings that must be the same at all first members.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Environment {
    pub token: String,
    /// Names and peer URLs.
    pub members: Vec<(String, Vec<String>)>,
}

/// Reads the file `VOLUME`. Returns `None` if the directory has no incarnation yet, or if it has
/// had data and has lost that data.
pub fn read_incarnation(directory: &Path) -> Result<Option<Incarnation>, Fault> {
    let record = Record::of(directory, Name::Volume);
    let Some(text) = record.read()? else { return Ok(None) };
    // A file that contains the JSON value `null` counts as missing.
    let stored: Option<Incarnation> = serde_json::from_slice(&text)
        .map_err(|error| damaged(format!("{}: {error}", record.path().display())))?;
    let has_data = has_identity(directory)?;
    let has_lost_data = !has_data && stored.as_ref().is_some_and(Incarnation::has_had_data);
    Ok(if has_lost_data { None } else { stored })
}
