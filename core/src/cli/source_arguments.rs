//! The arguments that name the *source* of a command such as `restore` or `inspect`: a snapshot,
//! backups, a data directory, or a running etcd or metastore. Their doc comments are the text of
//! `--help`. The options for the connection to a running source are named as in etcdctl.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use metastore_backups::{Until, parse_time};
use metastore_core::restore::RestoreSource;
use metastore_core::restore::backup::Command;
use metastore_core::source::Access;
use metastore_domain::Fault;
use metastore_settings::{Login, Password, Review, Secret, Settings, TlsFile, source_urls};

#[derive(Debug, PartialEq, Eq, Args)]
pub(super) struct SourceArguments {
    /// A snapshot, backups, a stopped etcd or metastore, or the client URLs of a running one
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub source: String,
    /// Use the backups as of this time, such as 2026-03-01T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time_option, conflicts_with = "to_revision")]
    pub to_time: Option<i64>,
    /// Use the backups as of this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    pub to_revision: Option<i64>,
    /// The private keys of encrypted backups [default: METASTORE_BACKUP_IDENTITY_FILE]
    #[arg(long, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Accept a file with a missing or wrong hash, such as member/snap/db
    #[arg(long)]
    pub skip_hash_check: bool,
}

pub(super) fn parse_time_option(text: &str) -> Result<i64, &'static str> {
    parse_time(text).ok_or("write the time with its zone, as in 2026-03-01T12:00:00Z")
}

impl SourceArguments {
    /// Combines these arguments with the settings from the environment. `words_before` and
    /// `words_after` are the parts of the command line around these arguments. An error uses them
    /// to suggest a corrected command.
    pub(super) fn into_source(
        self,
        words_before: Vec<String>,
        mut words_after: Vec<String>,
    ) -> Result<RestoreSource, Fault> {
        if let Some(identity) = &self.identity {
            words_after.extend(option_words("--identity", identity.display()));
        }
        let until = self.to_time.map(Until::Time).or(self.to_revision.map(Until::Revision));
        let is_running = RestoreSource::names_running_cluster(&self.source);
        // Only a running source uses the credentials in the variables METASTORE_FOLLOW_*, so only
        // then do errors in them matter.
        let settings = if is_running {
            checked_settings("METASTORE_FOLLOW_")?
        } else {
            read_environment().settings
        };
        let access = Access::of(&settings);
        let identity_file = identity_file(self.identity)?;
        Ok(RestoreSource {
            access,
            location: self.source,
            until: until.unwrap_or_default(),
            identity_file,
            skip_hash_check: self.skip_hash_check,
            wal_dir: None,
            command: Command::Line { words_before, words_after },
        })
    }
}

/// An option and its value, as two words of a command line.
pub(super) fn option_words(name: &str, value: impl ToString) -> [String; 2] {
    [name.to_owned(), value.to_string()]
}

/// The file with the private keys of encrypted backups: the `given` one, or the configured one.
pub(super) fn identity_file(given: Option<PathBuf>) -> Result<Option<PathBuf>, Fault> {
    match given {
        Some(file) => Ok(Some(file)),
        None => Ok(checked_settings("METASTORE_BACKUP_IDENTITY_FILE")?.backup.identity_file),
    }
}

/// Reads the settings from the environment, together with any errors in them.
fn read_environment() -> Review {
    metastore_settings::review(std::env::vars_os(), metastore_settings::read_file)
}

/// Reads the settings, and fails only for errors in the variables whose names begin with `prefix`.
/// The other settings may be meant for a core that does not run here.
pub(super) fn checked_settings(prefix: &str) -> Result<Settings, Fault> {
    let Review { settings, errors, .. } = read_environment();
    match errors.iter().find(|error| error.variable.starts_with(prefix)) {
        Some(error) => Err(Fault::setting(error.to_string())),
        None => Ok(settings),
    }
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct AccessArguments {
    /// The CAs that verify the source [default: METASTORE_FOLLOW_TRUSTED_CA_FILE]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// The client certificate [default: METASTORE_FOLLOW_CERT_FILE]
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Its private key [default: METASTORE_FOLLOW_KEY_FILE]
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// A user with the role root [default: METASTORE_FOLLOW_USER]
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<Secret>,
    /// A file that contains the user's password [default: METASTORE_FOLLOW_PASSWORD_FILE]
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

impl AccessArguments {
    /// Replaces the credentials in `source`, which come from environment variables, with those that
    /// were given as options.
    pub(super) fn apply(self, source: &mut RestoreSource) -> Result<(), Fault> {
        let has_options = self != Self::default();
        if has_options && !RestoreSource::names_running_cluster(&source.location) {
            return Err(Fault::setting(
                "certificates and users are for a running source; begin its URL with https:// or \
                 http://",
            ));
        }
        if self.cacert.is_some() || self.cert.is_some() {
            let urls = source_urls(&source.location).map_err(Fault::setting)?;
            if urls.iter().any(|url| url.starts_with("http://")) {
                return Err(Fault::setting(
                    "certificates require https:// in every URL of the source",
                ));
            }
        }

        let files = &mut source.access.files;
        for (option, path, file) in [
            ("--cacert", self.cacert, &mut files.trusted_ca_file),
            ("--cert", self.cert, &mut files.client_cert_file),
            ("--key", self.key, &mut files.client_key_file),
        ] {
            if let Some(path) = path {
                // Errors about the file then name the option instead of a variable.
                *file = Some(TlsFile { variable: option, path });
            }
        }
        if let Some(user) = self.user {
            source.access.login = Some(login(user.expose(), self.password_file)?);
        }
        Ok(())
    }
}

fn login(user: &str, password_file: Option<PathBuf>) -> Result<Login, Fault> {
    let (user, password) = match (user.split_once(':'), password_file) {
        (Some((user, password)), None) => (user, Password::Text(password.to_owned().into())),
        (None, Some(file)) => (user, Password::File(file)),
        _ => {
            return Err(Fault::setting(
                "give the password once: with --password-file, or as --user NAME:PASSWORD",
            ));
        }
    };
    Ok(Login { user: user.to_owned(), password })
}
