//! The query parameters of a probe. As in etcd, `exclude` ignores the name of an unknown check,
//! because a probe must not fail only because it was written for another version.

use crate::health::verdict::Check;

/// On `/health`, etcd's `exclude` takes the names of alarms. This maps each alarm to the checks
/// that its name excludes.
const ALARMS: [(&str, &[&str]); 2] =
    [("NOSPACE", &["space", "disk"]), ("CORRUPT", &["data_corruption"])];

/// The checks that `serializable=true` leaves out, because serializable reads work without them.
const NOT_SERIALIZABLE: [&str; 2] = ["linearizable_read", "disk_responds"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    excluded: Vec<String>,
    /// Whether `/health` leaves out the checks in [`NOT_SERIALIZABLE`].
    pub serializable: bool,
    /// Whether a successful response also lists the checks.
    pub verbose: bool,
    pub json: bool,
}

impl Parameters {
    pub(super) fn of(pairs: &[(String, String)]) -> Self {
        let first = |name: &str| pairs.iter().find(|(key, _)| key == name);
        let excluded = pairs.iter().filter(|(key, value)| key == "exclude" && !value.is_empty());
        Self {
            excluded: excluded.map(|(_, value)| value.clone()).collect(),
            // As in etcd, only the value `true` counts.
            serializable: first("serializable").is_some_and(|(_, value)| value == "true"),
            verbose: first("verbose").is_some(),
            json: first("format").is_some_and(|(_, value)| value == "json"),
        }
    }

    /// Whether a response of `/health` includes the check.
    pub(super) fn include_in_health(&self, check: &Check) -> bool {
        let alarm_covers_check = |name: &str| {
            let meant = ALARMS.iter().find(|(alarm, _)| *alarm == name);
            meant.is_some_and(|(_, checks)| checks.contains(&check.name))
        };
        let is_excluded_by_alarm = self.excluded.iter().any(|name| alarm_covers_check(name));
        let is_excluded_by_serializable =
            self.serializable && NOT_SERIALIZABLE.contains(&check.name);
        self.include(check) && !is_excluded_by_alarm && !is_excluded_by_serializable
    }

    /// Whether the check is not excluded by its own name.
    pub(super) fn include(&self, check: &Check) -> bool {
        self.excluded.iter().all(|name| name != check.name)
    }

    /// Returns the excluded names that match none of the `checks`.
    pub(super) fn unmatched<'a>(&'a self, checks: &[&Check]) -> Vec<&'a str> {
        let names = self.excluded.iter().map(String::as_str);
        names.filter(|name| checks.iter().all(|check| check.name != *name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Part, Status};

    fn parameters(query: &[(&str, &str)]) -> Parameters {
        let pairs: Vec<_> =
            query.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Parameters::of(&pairs)
    }

    fn check(name: &'static str) -> Check {
        Check::new(name, Part::Store, &[], Status::Ok)
    }

    #[test]
    fn only_exact_words_count() {
        for (query, serializable, verbose, json) in [
            (&[][..], false, false, false),
            (&[("serializable", "true")], true, false, false),
            (&[("serializable", "TRUE")], false, false, false),
            (&[("serializable", "1")], false, false, false),
            (&[("serializable", "false"), ("serializable", "true")], false, false, false),
            (&[("verbose", "")], false, true, false),
            (&[("verbose", "false")], false, true, false),
            (&[("format", "json")], false, false, true),
            (&[("format", "yaml")], false, false, false),
        ] {
            let found = parameters(query);
            let found = (found.serializable, found.verbose, found.json);
            assert_eq!(found, (serializable, verbose, json), "{query:?}");
        }
    }

    #[test]
    fn exclusion() {
        let parameters =
            parameters(&[("exclude", "serving"), ("exclude", ""), ("exclude", "NOSPACE")]);
        for (name, included, included_in_health) in [
            ("serving", false, false),
            ("space", true, false),
            ("disk", true, false),
            ("writable", true, true),
            ("data_corruption", true, true),
            ("linearizable_read", true, true),
        ] {
            let check = check(name);
            let found = (parameters.include(&check), parameters.include_in_health(&check));
            assert_eq!(found, (included, included_in_health), "{name}");
        }
        assert_eq!(parameters.unmatched(&[&check("serving")]), ["NOSPACE"]);
        let local = Parameters::of(&[("serializable".to_owned(), "true".to_owned())]);
        assert!(!local.include_in_health(&check("linearizable_read")));
        assert!(local.include_in_health(&check("serializable_read")));
    }
}
