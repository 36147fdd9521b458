//! The member list as one process knows it, together with that process's settings and its links
//! (peer connections) to the other members.

use std::collections::BTreeMap;

/// What one process knows about where a member is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Entry {
    /// The member's URLs in the replicated member list.
    pub listed: Vec<String>,
    /// The member's URLs in the settings of the process.
    pub configured: Vec<String>,
    /// The boot id of the member's process, which is random at each start, or 0 if there is no link
    /// to the member.
    pub linked_boot: u64,
    /// The URL of that link, once the member has accepted it. Otherwise empty.
    pub linked_url: String,
}

/// The members as one process knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberList {
    /// The index of the last log entry that the process has applied. It tells which of two lists is
    /// newer.
    pub index: u64,
    pub members: BTreeMap<u64, Entry>,
}

impl MemberList {
    /// The listed URLs of the member `id`. The result is empty if there is no such member.
    pub fn urls_of(&self, id: u64) -> &[String] {
        self.members.get(&id).map_or(&[], |it| &it.listed)
    }
}
