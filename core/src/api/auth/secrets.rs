//! The keys and the password that the settings name. They are read before anything is started, so
//! that a wrong file is an error of the settings.

use std::sync::Arc;

use metastore_settings::{ConfigError, Password, Secret, Settings, password_text};

use super::authenticator::Authenticator;
use crate::tls::Outgoing;

#[derive(Debug)]
pub struct Secrets {
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) root_password: Option<Secret>,
}

impl Secrets {
    pub fn load(settings: &Settings) -> Result<Self, Vec<ConfigError>> {
        let read = |password: Option<&Password>, variable| {
            let unreadable =
                |why| settings.finding(variable, why, "name a file that has only the password");
            password.map(|it| password_text(it).map_err(unreadable)).transpose()
        };
        let root = read(settings.auth.root_password.as_ref(), "METASTORE_ROOT_PASSWORD_FILE");
        let (follow, mut errors) = (&settings.follow, Vec::new());
        // Each connection to the source reads these files again.
        if !follow.urls.is_empty() {
            let password = follow.login.as_ref().map(|login| &login.password);
            errors.extend(read(password, "METASTORE_FOLLOW_PASSWORD_FILE").err());
            errors.extend(Outgoing::load(&follow.tls, &settings.tls).err().map(|it| *it));
        }
        match (Authenticator::new(&settings.auth), root) {
            (Ok(authenticator), Ok(root_password)) if errors.is_empty() => {
                Ok(Self { authenticator: Arc::new(authenticator), root_password })
            }
            (first, second) => {
                errors.extend(first.err().into_iter().chain(second.err()));
                Err(errors)
            }
        }
    }
}
