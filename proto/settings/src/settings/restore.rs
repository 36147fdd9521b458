//! What the first pod of a StatefulSet restores if no pod has data.

use metastore_backups::{Location, Until, parse_time};

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};

/// The largest bump. Adding it to any realistic revision cannot overflow.
const BUMP_MAX: i64 = 1 << 60;

#[derive(Clone, Debug)]
pub struct RestoreSettings {
    /// The backups or the snapshot to restore, as the operator wrote it: a URL without credentials,
    /// or an absolute path.
    pub from: String,
    /// `from`, parsed.
    pub location: Location,
    /// The time or the revision up to which the data is restored.
    pub to: Until,
    /// A name for this restore. Each name works only once, so that a forgotten setting does not
    /// restore old data again.
    pub token: String,
    /// The amount that the restore adds to the revision.
    pub bump_revision: i64,
}

impl RestoreSettings {
    /// Returns `None` if METASTORE_RESTORE_FROM is not set. The other restore variables may stay
    /// set in that case, and have no effect.
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Option<Self> {
        let location = fields.restore_from.take_optional(errors, source);
        let to = fields.restore_to.take_optional(errors, until).unwrap_or_default();
        let bump_revision = fields.restore_bump_revision.take(errors, parse::count(0..=BUMP_MAX));
        let location = location?;
        let from = &fields.restore_from;
        let token = fields.restore_token.text().to_owned();
        if !fields.stateful_set.is_given() {
            let reason = "only a pod of a StatefulSet restores by itself";
            errors.push(from.finding(reason, "remove it, and run `metastore-core restore`"));
        } else if token.is_empty() {
            let remedy = "set METASTORE_RESTORE_TOKEN to a name that no earlier restore had";
            errors.push(from.finding("a restore needs a token, which works once", remedy));
        }
        Some(Self { from: from.text().to_owned(), location, to, token, bump_revision })
    }
}

fn source(text: &str) -> Parsed<Location> {
    let remedy = "write s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or /PATH";
    if !text.contains("://") && !text.starts_with('/') {
        return Err(refusal("neither a URL nor an absolute path", remedy));
    }
    Location::parse(text).map_err(|error| refusal(error.message, remedy))
}

fn until(text: &str) -> Parsed<Until> {
    if let Ok(revision) = text.parse::<i64>()
        && revision > 0
    {
        return Ok(Until::Revision(revision));
    }
    parse_time(text).map(Until::Time).ok_or_else(|| {
        refusal("neither a revision nor a time", "write a number, or 2026-03-01T12:00:00Z")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_with;

    /// The settings of a pod with these variables changed, or the variables that are wrong.
    fn restore(changed: &[(&str, &str)]) -> Result<Option<RestoreSettings>, Vec<String>> {
        let usual = [
            ("STATEFUL_SET", "a"),
            ("NAME", "a-0"),
            ("INITIAL_ADVERTISE_PEER_URLS", "http://a-0.a:2380"),
            ("RESTORE_FROM", "s3://bucket/prefix"),
            ("RESTORE_TOKEN", "one"),
        ];
        let kept = usual.iter().filter(|it| changed.iter().all(|other| other.0 != it.0));
        let line = |(name, text): &(&str, &str)| (format!("METASTORE_{name}"), (*text).to_owned());
        match read_with([], kept.chain(changed).map(line)) {
            Ok((settings, _)) => Ok(settings.pod.unwrap().restore),
            Err(errors) => {
                assert!(!format!("{errors:?}").contains("hunter2"), "{errors:?}");
                Err(errors.into_iter().map(|error| error.variable).collect())
            }
        }
    }

    #[test]
    fn the_target_is_a_revision_or_a_time_or_the_newest_moment() {
        for (text, expected) in [
            ("", Until::Newest),
            ("2026", Until::Revision(2026)),
            ("1970-01-01T01:00:07+01:00", Until::Time(7000)),
        ] {
            assert_eq!(restore(&[("RESTORE_TO", text)]).unwrap().unwrap().to, expected);
        }
    }

    #[test]
    fn without_a_source_the_other_variables_restore_nothing() {
        assert!(restore(&[("RESTORE_FROM", ""), ("RESTORE_TO", "7")]).unwrap().is_none());
    }

    #[test]
    fn a_restore_that_cannot_work_is_an_error() {
        for (name, text, wrong) in [
            ("RESTORE_TOKEN", "", "FROM"),
            ("STATEFUL_SET", "", "FROM"),
            ("RESTORE_FROM", "snapshot.db", "FROM"),
            ("RESTORE_FROM", "s3://key:hunter2@bucket", "FROM"),
            ("RESTORE_TO", "2026-03-01", "TO"),
            ("RESTORE_TO", "0", "TO"),
            ("RESTORE_BUMP_REVISION", "-1", "BUMP_REVISION"),
        ] {
            let wrong = format!("METASTORE_RESTORE_{wrong}");
            assert_eq!(restore(&[(name, text)]).unwrap_err(), [wrong], "{name}={text}");
        }
    }
}
