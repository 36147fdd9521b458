//! Which member should lead, and whether a leader transfers the leadership by itself.

use std::collections::BTreeMap;

use super::list;
use crate::finding::ConfigError;
use crate::table::{Field, Fields};
use crate::value::parse::{self, Parsed, refusal};

const PRIORITY_MAX: i32 = 999_999;

#[derive(Clone, Debug)]
pub struct LeaderSettings {
    pub priority: Priority,
    /// Whether this member, while it leads, transfers the leadership to a voter that has a higher
    /// priority or is far faster.
    pub auto_move: bool,
}

/// How much a member is preferred as the leader. A higher number wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A single number, for this member.
    Own(i32),
    /// A list such as `a=10,b=5`, which lets all members share one configuration. Each member uses
    /// only its own entry, or 0 if it has none.
    ByName(BTreeMap<String, i32>),
}

impl LeaderSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            priority: Priority::parse(&fields.leader_priority, errors),
            auto_move: fields.auto_move_leader.take(errors, parse::boolean),
        }
    }
}

impl Priority {
    fn parse(field: &Field, errors: &mut Vec<ConfigError>) -> Self {
        if !field.text().contains([',', '=']) {
            return Self::Own(field.take(errors, parse_priority));
        }
        let mut by_name = BTreeMap::new();
        list::each(field, errors, |item| {
            let pair = item.split_once('=').filter(|(name, _)| !name.trim().is_empty());
            let remedy = "write NAME=NUMBER for each member, such as metastore-0=10";
            let (name, text) = pair.ok_or_else(|| refusal("it names no member", remedy))?;
            match by_name.insert(name.trim().to_owned(), parse_priority(text.trim())?) {
                Some(_earlier) => Err(refusal("the name is repeated", "list each member once")),
                None => Ok(()),
            }
        });
        Self::ByName(by_name)
    }

    pub(super) fn of(&self, name: &str) -> i32 {
        match self {
            Self::Own(priority) => *priority,
            Self::ByName(priorities) => priorities.get(name).copied().unwrap_or(0),
        }
    }

    /// Returns the member names in the list, or nothing if the priority is a single number.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let priorities = match self {
            Self::Own(_) => None,
            Self::ByName(priorities) => Some(priorities),
        };
        priorities.into_iter().flat_map(BTreeMap::keys).map(String::as_str)
    }
}

/// Parses one priority, which may be negative.
fn parse_priority(text: &str) -> Parsed<i32> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text),
    };
    let parse_amount = parse::count(0..=PRIORITY_MAX);
    parse_amount(digits).map(|amount| sign * amount).map_err(|_range| {
        let remedy = format!(
            "write a number from -{PRIORITY_MAX} to {PRIORITY_MAX}, or NAME=NUMBER for each member"
        );
        refusal("not a whole number, or out of range", remedy)
    })
}

#[cfg(test)]
mod tests {
    use crate::read_with;

    /// The priority of the member `b`, or the first error.
    fn priority(text: &str) -> Result<i32, String> {
        let lines = [("METASTORE_NAME", "b"), ("METASTORE_LEADER_PRIORITY", text)];
        let read = read_with([], lines.map(|(name, text)| (name.to_owned(), text.to_owned())));
        read.map(|(settings, _)| settings.leader_priority()).map_err(|all| all[0].to_string())
    }

    #[test]
    fn a_member_takes_the_number_or_its_own_entry() {
        for (text, expected) in [
            ("", 0),
            ("7", 7),
            (" +7 ", 7),
            ("-1", -1),
            ("0x10", 16),
            ("a=1,b=2", 2),
            (" a = 1 , b = -2 ,", -2),
            ("a=1", 0),
            ("B=1", 0),
        ] {
            assert_eq!(priority(text), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn a_wrong_priority_is_refused_with_its_reason() {
        for (text, expected) in [
            ("high", "not a whole number"),
            ("1.5", "not a whole number"),
            ("1000000", "out of range"),
            ("b:1", "NAME=NUMBER"),
            ("a=1 b=2", "not a whole number"),
            ("b=", "not a whole number"),
            ("1,2,3", "it names no member"),
            ("5,b=2", "it names no member"),
            ("=2", "it names no member"),
            ("b=1,b=2", "the name is repeated"),
        ] {
            let error = priority(text).unwrap_err();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
