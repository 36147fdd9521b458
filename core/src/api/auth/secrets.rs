//! Loads the JWT keys and the passwords that the settings refer to. They are read before anything
//! is started, so that a bad file is reported as an error in the settings.

use std::sync::Arc;

use metastore_settings::{
    ConfigError, Password, Secret, Settings, Warning, invisible_in_password, password_text,
};

use super::authenticator::Authenticator;
use crate::tls::Outgoing;

#[derive(Debug)]
pub struct Secrets {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) root_password: Option<Secret>,
    pub warnings: Vec<Warning>,
}

impl Secrets {
    /// Reads all secrets. If any cannot be read, returns all errors together.
    pub fn load(settings: &Settings) -> Result<Self, Vec<ConfigError>> {
        let mut warnings = Vec::new();
        // Reads one password, if it is set, and adds a warning if it contains an invisible
        // character. `further_remedy` is appended to the advice in that warning.
        let mut read_password = |password: Option<&Password>,
                                 variable: &str,
                                 further_remedy: &str| {
            let Some(password) = password else { return Ok(None) };
            let suffix = if matches!(password, Password::File(_)) { "_FILE" } else { "" };
            let finding =
                |why, remedy| settings.finding(&format!("{variable}{suffix}"), why, remedy);
            let remove = format!("unless that is intended, remove the character{further_remedy}");
            let text = password_text(password)
                .map_err(|why| finding(why, "name a file that has only the password"))?;
            if let Some(why) = invisible_in_password(&text) {
                warnings.push(finding(why, &remove));
            }
            Ok::<_, ConfigError>(Some(text))
        };

        let reset = ", and if root already exists, run `metastore-core root-password`";
        let root =
            read_password(settings.auth.root_password.as_ref(), "METASTORE_ROOT_PASSWORD", reset);
        let follow = &settings.follow;
        let mut errors = Vec::new();
        // A standby follows another cluster, its source. Its password and TLS files are only
        // checked here, because each connection to the source reads them again.
        if !follow.urls.is_empty() {
            let password = follow.login.as_ref().map(|login| &login.password);
            if let Err(error) = read_password(password, "METASTORE_FOLLOW_PASSWORD", "") {
                errors.push(error);
            }
            if let Err(error) = Outgoing::load(&follow.tls, &settings.tls) {
                errors.push(*error);
            }
        }
        match (Authenticator::new(&settings.auth), root) {
            (Ok(authenticator), Ok(root_password)) if errors.is_empty() => {
                Ok(Self { authenticator: Arc::new(authenticator), root_password, warnings })
            }
            (authenticator, root) => {
                if let Err(error) = authenticator {
                    errors.push(error);
                }
                if let Err(error) = root {
                    errors.push(error);
                }
                Err(errors)
            }
        }
    }
}
