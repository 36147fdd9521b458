//! The member list as one process knows it.

use std::collections::BTreeMap;

/// What one process knows about where a member is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Entry {
    /// The member's URLs in the replicated member list.
    pub listed: Vec<String>,
    /// The member's URLs in the settings of the process.
    pub configured: Vec<String>,
    /// The boot id of the member's process, if there is a link to it. Otherwise 0.
    pub linked_boot: u64,
    /// The URL of that link, once the member has accepted it. Otherwise empty.
    pub linked_url: String,
}

/// The members as one process knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberList {
    /// The last entry that the process has applied.
    pub index: u64,
    pub members: BTreeMap<u64, Entry>,
}

impl MemberList {
    pub fn urls_of(&self, id: u64) -> &[String] {
        self.members.get(&id).map_or(&[], |it| &it.listed)
    }
}
