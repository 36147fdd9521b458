//! The options with which `restore` connects to a running etcd or metastore. Their names are those
//! of etcdctl, and the doc comments are the text of `--help`.

use std::path::PathBuf;

use clap::Args;
use metastore_core::restore::RestoreSource;
use metastore_domain::Fault;
use metastore_settings::{Login, Password, Secret, TlsFile, source_urls};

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
    /// Replaces the credentials that the variables have given `source`.
    pub(super) fn apply(self, source: &mut RestoreSource) -> Result<(), Fault> {
        if self != Self::default() && !RestoreSource::is_running(&source.location) {
            return Err(Fault::setting(
                "certificates and users are for a running source; begin its URL with https:// or \
                 http://",
            ));
        }
        if (self.cacert.is_some() || self.cert.is_some())
            && source_urls(&source.location)
                .map_err(Fault::setting)?
                .iter()
                .any(|it| it.starts_with("http://"))
        {
            return Err(Fault::setting("certificates require https:// in every URL of the source"));
        }
        let files = &mut source.access.files;
        for (variable, path, file) in [
            ("--cacert", self.cacert, &mut files.trusted_ca_file),
            ("--cert", self.cert, &mut files.client_cert_file),
            ("--key", self.key, &mut files.client_key_file),
        ] {
            *file = path.map(|path| TlsFile { variable, path }).or(file.take());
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
