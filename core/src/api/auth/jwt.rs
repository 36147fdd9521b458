//! JSON Web Tokens (RFC 7519) with etcd's claims: `username`, `revision` and `exp`.
//!
//! The configured method alone decides how a token is verified, never the token's own header. No
//! JSON is parsed before the signature is known to be right.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use metastore_settings::{ConfigError, JwtSettings, SignMethod};
use serde_json::{Map, Value, json};

use super::jwt_keys::{KeyError, Keys};

/// Longer tokens are refused. The limit leaves room for additional claims in tokens that another
/// program signs.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// What a valid token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    /// Not empty.
    pub user: String,
    /// The auth revision at which the token was issued.
    pub revision: u64,
    /// The Unix time from which the token is invalid.
    pub expires_s: Option<i64>,
}

pub struct Jwt {
    method: SignMethod,
    ttl_s: i64,
    keys: Keys,
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Reads the keys.
    pub fn load(settings: &JwtSettings) -> Result<Self, ConfigError> {
        let keys = Keys::load(settings).map_err(|KeyError { reason, remedy }| {
            ConfigError::of_name("METASTORE_AUTH_TOKEN", reason, remedy)
        })?;
        let ttl_s = i64::try_from(settings.ttl.as_secs()).unwrap_or(i64::MAX);
        Ok(Self { method: settings.sign_method, ttl_s, keys })
    }

    /// False if there is only a public key.
    pub fn can_sign(&self) -> bool {
        self.keys.can_sign()
    }

    /// Issues a token for `user` at the given auth revision. Returns `None` if there is only a
    /// public key.
    pub fn sign(&self, user: &str, revision: u64, now_s: i64) -> Option<String> {
        let header = json!({ "alg": self.method.as_str(), "typ": "JWT" });
        let expires_s = now_s.saturating_add(self.ttl_s);
        let claims = json!({ "exp": expires_s, "revision": revision, "username": user });
        self.encode_and_sign(&header, &claims)
    }

    fn encode_and_sign(&self, header: &Value, claims: &Value) -> Option<String> {
        let [header, claims] = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
        let message = format!("{header}.{claims}");
        let signature = URL_SAFE_NO_PAD.encode(self.keys.sign(message.as_bytes())?);
        Some(format!("{message}.{signature}"))
    }

    /// The claims, if the token is valid at this time.
    pub fn verify(&self, token: &[u8], now_s: i64) -> Option<Claims> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        if !self.keys.verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?) {
            return None;
        }
        let header = decode_object(header)?;
        // `crit` lists extensions that a verifier must understand, and none is understood here.
        if header.get("alg")?.as_str()? != self.method.as_str() || header.contains_key("crit") {
            return None;
        }
        valid_claims(&decode_object(claims)?, now_s)
    }
}

/// Decodes the header or the claims of a token into a JSON object.
fn decode_object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

fn valid_claims(claims: &Map<String, Value>, now_s: i64) -> Option<Claims> {
    // A time may be missing or have a fraction, but it must be a number. `nbf` means "not before".
    let begins_s = match claims.get("nbf") {
        Some(time) => Some(time.as_f64()? as i64),
        None => None,
    };
    let expires_s = match claims.get("exp") {
        Some(time) => Some(time.as_f64()? as i64),
        None => None,
    };
    if begins_s.is_some_and(|it| now_s < it) || expires_s.is_some_and(|it| now_s >= it) {
        return None;
    }
    let user = claims.get("username")?.as_str().filter(|it| !it.is_empty())?.to_owned();
    // Some libraries write every number with a fraction, so a revision such as `7.0` is accepted.
    let revision = claims.get("revision")?;
    let truncated = revision.as_f64().filter(|it| *it >= 0.0).map(|it| it as u64);
    Some(Claims { user, revision: revision.as_u64().or(truncated)?, expires_s })
}

#[cfg(test)]
#[path = "jwt_tests.rs"]
mod tests;
