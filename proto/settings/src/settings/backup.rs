//! Where backups go, how often, and how long they are kept.

use std::path::PathBuf;
use std::time::Duration;

use metastore_backups::{Location, Recipients, Retention};

use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};

const LOG_INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct BackupSettings {
    /// `None`: no backups are made.
    pub url: Option<Location>,
    /// The time between two backups; at least 1 s.
    pub interval: Duration,
    /// The time between two uploads of the raft log, for point-in-time recovery. Zero disables the
    /// uploads.
    pub log_interval: Duration,
    pub keep: Retention,
    /// The `age` public keys to which backups are encrypted.
    pub recipients: Recipients,
    /// The file of `age` private keys that decrypt backups.
    pub identity_file: Option<PathBuf>,
}

impl BackupSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let at_least_a_second = parse::duration_at_least(Duration::from_secs(1));
        let period_count = || parse::count(0..=10_000);
        let identity_file = fields.backup_identity_file.take_optional(errors, identity_path);
        let url = fields.backup_url.take_optional(errors, location);
        let interval = fields.backup_interval.take(errors, at_least_a_second);
        Self {
            url,
            interval,
            log_interval: fields.backup_log_interval.take(errors, log_interval),
            keep: Retention {
                hourly: fields.backup_keep_hourly.take(errors, period_count()),
                daily: fields.backup_keep_daily.take(errors, period_count()),
                weekly: fields.backup_keep_weekly.take(errors, period_count()),
                log: fields.backup_keep_log.take(errors, parse::duration),
                interval,
            },
            recipients: fields.backup_recipients.take(errors, recipients),
            identity_file,
        }
    }

    /// Whether the sidecar uploads the raft log in addition to backups.
    pub fn stores_log(&self) -> bool {
        self.url.is_some() && !self.log_interval.is_zero()
    }
}

fn location(text: &str) -> Parsed<Location> {
    let remedy =
        "write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIR";
    // A relative path would mean another directory in each process.
    if !text.contains("://") && !text.starts_with('/') {
        return Err(refusal("not a URL", remedy));
    }
    Location::parse(text).map_err(|error| refusal(error.message, remedy))
}

fn log_interval(text: &str) -> Parsed<Duration> {
    match parse::duration(text)? {
        interval if interval.is_zero() || interval >= LOG_INTERVAL_MIN => Ok(interval),
        _ => Err(refusal("too short", "write at least 100ms, or 0 to store no log")),
    }
}

fn recipients(text: &str) -> Parsed<Recipients> {
    let remedy = "write the keys that `age-keygen -y` prints, which begin with age1";
    Recipients::parse(text).map_err(|error| refusal(error.message, remedy))
}

fn identity_path(text: &str) -> Parsed<PathBuf> {
    if text.contains("AGE-SECRET-KEY-") {
        return Err(refusal("a key, not a path", "write the key to a file, and name that file"));
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use crate::{Review, review};

    fn read(name: &str, text: &str) -> Review {
        review([(format!("METASTORE_BACKUP_{name}").into(), text.into())], |_| Ok(String::new()))
    }

    #[test]
    fn backups_are_off_until_a_url_is_set() {
        assert!(!read("URL", "").settings.backup.stores_log());
        assert!(read("URL", "s3://bucket/prefix").settings.backup.stores_log());
    }

    #[test]
    fn more_segments_than_a_year_has_at_the_default_interval_get_a_warning() {
        for (keep, interval, expected) in [
            ("8784h", "", None),
            ("17568h", "0", None),
            ("17568h", "", Some("sidecar 192MiB and a restore 768MiB")),
            ("", "100ms", Some("6048000 segments")),
        ] {
            let variables =
                [("URL", "s3://bucket"), ("KEEP_LOG", keep), ("LOG_INTERVAL", interval)]
                    .map(|(name, text)| (format!("METASTORE_BACKUP_{name}").into(), text.into()));
            let Review { errors, warnings, .. } = review(variables, |_| Ok(String::new()));
            assert_eq!(errors, []);
            let text = format!("{warnings:?}");
            assert_eq!(text.contains(expected.unwrap_or("segments")), expected.is_some(), "{text}");
        }
    }

    #[test]
    fn a_wrong_value_is_an_error_that_shows_no_secret() {
        for (name, text) in [
            ("URL", "s3://key:HUNTER2@bucket"),
            ("URL", "az://container?sig=HUNTER2"),
            ("URL", "bucket/prefix"),
            ("RECIPIENTS", "AGE-SECRET-KEY-1HUNTER2"),
            ("IDENTITY_FILE", "AGE-SECRET-KEY-1HUNTER2"),
            ("LOG_INTERVAL", "1ms"),
            ("INTERVAL", "0"),
        ] {
            let Review { settings, errors, .. } = read(name, text);
            assert_eq!(errors.len(), 1, "{name}={text}");
            assert!(!format!("{errors:?} {settings:?}").contains("HUNTER2"), "{errors:?}");
        }
    }
}
