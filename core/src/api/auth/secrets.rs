//! The keys and the password that the settings name. They are read before anything is started, so
//! that a wrong file is an error of the settings.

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
    pub fn load(settings: &Settings) -> Result<Self, Vec<ConfigError>> {
        let mut warnings = Vec::new();
        let mut read = |password: Option<&Password>, variable: &str, then: &str| {
            let Some(password) = password else { return Ok(None) };
            let suffix = if matches!(password, Password::File(_)) { "_FILE" } else { "" };
            let finding =
                |why, remedy| settings.finding(&format!("{variable}{suffix}"), why, remedy);
            let remove = format!("unless that is intended, remove the character{then}");
            let text = password_text(password)
                .map_err(|why| finding(why, "name a file that has only the password"))?;
            warnings.extend(invisible_in_password(&text).map(|why| finding(why, &remove)));
            Ok::<_, ConfigError>(Some(text))
        };
        let reset = ", and if root already exists, run `metastore-core root-password`";
        let root = read(settings.auth.root_password.as_ref(), "METASTORE_ROOT_PASSWORD", reset);
        let follow = &settings.follow;
        let mut errors = Vec::new();
        // Each connection to the source reads these files again.
        if !follow.urls.is_empty() {
            let password = follow.login.as_ref().map(|login| &login.password);
            errors.extend(read(password, "METASTORE_FOLLOW_PASSWORD", "").err());
            errors.extend(Outgoing::load(&follow.tls, &settings.tls).err().map(|it| *it));
        }
        match (Authenticator::new(&settings.auth), root) {
            (Ok(authenticator), Ok(root_password)) if errors.is_empty() => {
                Ok(Self { authenticator: Arc::new(authenticator), root_password, warnings })
            }
            (first, second) => {
                errors.extend(first.err().into_iter().chain(second.err()));
                Err(errors)
            }
        }
    }
}
