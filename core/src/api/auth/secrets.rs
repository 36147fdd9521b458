//! Loads the JWT keys and the passwords that the settings refer to, and checks the TLS files with
//! which a standby connects to its source. All of them are read before anything is started, so that
//! a bad file is reported as an error in the settings.

use std::sync::Arc;

use metastore_settings::{
    ConfigError, LOGIN_PASSWORD_BYTES_MAX, PASSWORD_BYTES_MAX, Password, Secret, Settings, Warning,
    invisible_in_password, password_text,
};

use super::authenticator::Authenticator;
use crate::tls::Outgoing;

/// A setting that contains a password. With the suffix `_FILE`, its variable names a file instead.
struct PasswordSetting {
    variable: &'static str,
    bytes_max: usize,
    /// What to do if the password contains an invisible character.
    remedy: &'static str,
}

const ROOT_PASSWORD: PasswordSetting = PasswordSetting {
    variable: "METASTORE_ROOT_PASSWORD",
    bytes_max: PASSWORD_BYTES_MAX,
    remedy: "unless that is intended, remove the character, and if root already exists, run \
        `metastore-core root-password`",
};
const FOLLOW_PASSWORD: PasswordSetting = PasswordSetting {
    variable: "METASTORE_FOLLOW_PASSWORD",
    bytes_max: LOGIN_PASSWORD_BYTES_MAX,
    remedy: "unless that is intended, remove the character",
};

#[derive(Debug)]
pub struct Secrets {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) root_password: Option<Secret>,
    pub warnings: Vec<Warning>,
}

impl Secrets {
    /// Reads all secrets. If any is missing or cannot be read, returns all errors together.
    pub fn load(settings: &Settings) -> Result<Self, Vec<ConfigError>> {
        let mut warnings = Vec::new();
        let root_password = settings.auth.root_password.as_ref();
        let root_password = ROOT_PASSWORD.read(root_password, settings, &mut warnings);
        let mut errors = source_credential_errors(settings, &mut warnings);
        errors.extend(settings.missing_credential());
        match (Authenticator::new(&settings.auth), root_password) {
            (Ok(authenticator), Ok(root_password)) if errors.is_empty() => {
                Ok(Self { authenticator: Arc::new(authenticator), root_password, warnings })
            }
            (authenticator, root_password) => {
                errors.extend(authenticator.err());
                errors.extend(root_password.err());
                Err(errors)
            }
        }
    }
}

/// Checks the password and the TLS files with which a standby connects to its source, the cluster
/// that it follows. They are not kept, because each connection reads them again.
fn source_credential_errors(settings: &Settings, warnings: &mut Vec<Warning>) -> Vec<ConfigError> {
    let follow = &settings.follow;
    let mut errors = Vec::new();
    if follow.urls.is_empty() {
        return errors;
    }
    let password = follow.login.as_ref().map(|login| &login.password);
    if let Err(error) = FOLLOW_PASSWORD.read(password, settings, warnings) {
        errors.push(error);
    }
    if let Err(error) = Outgoing::load(&follow.tls, &settings.tls) {
        errors.push(*error);
    }
    errors
}

impl PasswordSetting {
    /// Reads the password, if it is set, and adds a warning if it contains an invisible character.
    fn read(
        &self,
        password: Option<&Password>,
        settings: &Settings,
        warnings: &mut Vec<Warning>,
    ) -> Result<Option<Secret>, ConfigError> {
        let Some(password) = password else { return Ok(None) };
        let suffix = if matches!(password, Password::File(_)) { "_FILE" } else { "" };
        let variable = format!("{}{suffix}", self.variable);
        let text = password_text(password, self.bytes_max).map_err(|why| {
            settings.finding(&variable, why, "name a file that has only the password")
        })?;
        if let Some(why) = invisible_in_password(&text) {
            warnings.push(settings.finding(&variable, why, self.remedy));
        }
        Ok(Some(text))
    }
}
