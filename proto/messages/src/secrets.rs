//! Implements `Debug` for the messages that contain a password, a password hash or a token, so that
//! those fields are never printed.

use std::fmt::{Debug, Formatter, Result};

use crate::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
};

impl Debug for AuthenticateRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("AuthenticateRequest").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Debug for AuthenticateResponse {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("AuthenticateResponse").field("header", &self.header).finish_non_exhaustive()
    }
}

impl Debug for AuthUserAddRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("AuthUserAddRequest")
            .field("name", &self.name)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl Debug for AuthUserChangePasswordRequest {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.debug_struct("AuthUserChangePasswordRequest")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_prints_its_password_or_token() {
        let name = || "alice".to_owned();
        let secret = || "hunter2".to_owned();
        let messages = (
            AuthenticateRequest { name: name(), password: secret() },
            AuthenticateResponse { header: None, token: secret() },
            AuthUserAddRequest {
                name: name(),
                password: secret(),
                options: None,
                hashed_password: secret(),
            },
            AuthUserChangePasswordRequest {
                name: name(),
                password: secret(),
                hashed_password: secret(),
            },
        );
        let printed = format!("{messages:?}");
        assert!(printed.contains("alice") && !printed.contains("hunter2"), "{printed}");
    }
}
