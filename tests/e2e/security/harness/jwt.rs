//! JSON Web Tokens that a test makes or takes apart.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::harness::files::Files;
use crate::harness::server::{Settings, setting};

/// The key of [`hmac_settings`].
pub(crate) const SECRET: &[u8] = b"thirty-two bytes of a shared key";

pub(crate) fn hmac_settings(files: &Files) -> Settings {
    let key = files.write("jwt.secret", SECRET);
    setting("AUTH_TOKEN", format!("jwt,sign-method=HS256,priv-key={key}"))
}

/// Header and claims, without the dot before the signature.
pub(crate) fn unsigned(algorithm: &str, claims: &Value) -> String {
    let parts = [&json!({"alg": algorithm, "typ": "JWT"}), claims];
    parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

/// A token that is signed with HMAC-SHA256, whatever its header says.
pub(crate) fn signed(algorithm: &str, key: &[u8], claims: &Value) -> String {
    let text = unsigned(algorithm, claims);
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag))
}

/// The header and the claims of a token.
pub(crate) fn decoded(token: &str) -> [Value; 2] {
    let part = |index| BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(index).unwrap()).unwrap();
    [0, 1].map(|index| serde_json::from_slice(&part(index)).unwrap())
}
