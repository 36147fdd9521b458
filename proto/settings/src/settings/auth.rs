//! Tokens and passwords. Names and values are those of etcd 3.7, and of Bitnami's image for the
//! password of root.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::finding::{ConfigError, Warning};
use crate::shown::HIDDEN;
use crate::table::{Field, Fields};
use crate::value::parse::{self, Parsed, refusal};

pub(crate) const ALLOW_UNAUTHENTICATED: &str = "METASTORE_ALLOW_UNAUTHENTICATED";
/// The name of that setting in Bitnami's image.
pub(crate) const ALLOW_NONE_AUTHENTICATION: &str = "ALLOW_NONE_AUTHENTICATION";

/// What 0 means for METASTORE_AUTH_TOKEN_TTL, and the lifetime of a JWT without `ttl=`.
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(300);
/// The shortest lifetime, because tokens measure time in whole seconds.
const TOKEN_TTL_MIN: Duration = Duration::from_secs(1);
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;
const DEFAULT_BCRYPT_COST: u32 = 10;
/// The longest new password. bcrypt ignores any further bytes.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// The longest password in a setting for a login. Older releases of etcd accept new passwords of
/// any length.
pub const LOGIN_PASSWORD_BYTES_MAX: usize = 4096;
const JWT_EXAMPLE: &str = "jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthSettings {
    /// `None`: simple tokens.
    pub jwt: Option<JwtSettings>,
    /// How long an unused simple token stays valid; at least 1 s.
    pub token_ttl: Duration,
    /// From 4 to 31.
    pub bcrypt_cost: u32,
    /// The password with which core creates the user root and enables auth, in a cluster that has
    /// never had users.
    pub root_password: Option<Password>,
    /// The operator's permission to serve other hosts without a credential, under either of its
    /// names. `None` if it is not set. A standby uses `Settings::guards_source` instead.
    pub allow_unauthenticated: Option<bool>,
}

/// The options of METASTORE_AUTH_TOKEN. At least one key is given, and for HMAC it is `priv_key`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtSettings {
    pub sign_method: SignMethod,
    pub pub_key: Option<PathBuf>,
    pub priv_key: Option<PathBuf>,
    /// How long a new token is valid; at least 1 s.
    pub ttl: Duration,
}

/// The algorithms of RFC 7518 and RFC 8037 that etcd has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignMethod {
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    EdDsa,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Password {
    Text(Secret),
    File(PathBuf),
}

/// A text that cannot be printed by accident: it has no `Display`, and its `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl SignMethod {
    pub const ALL: [Self; 13] = [
        Self::Hs256,
        Self::Hs384,
        Self::Hs512,
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
        Self::Es512,
        Self::EdDsa,
    ];

    /// The name in `sign-method=`, and in the field `alg` of a token.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hs256 => "HS256",
            Self::Hs384 => "HS384",
            Self::Hs512 => "HS512",
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::EdDsa => "EdDSA",
        }
    }

    /// Whether one secret both signs and verifies.
    pub fn is_hmac(self) -> bool {
        matches!(self, Self::Hs256 | Self::Hs384 | Self::Hs512)
    }
}

impl AuthSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        let permission = &fields.allow_unauthenticated;
        let is_allowed = permission.take(errors, parse::boolean);
        Self {
            allow_unauthenticated: permission.is_given().then_some(is_allowed),
            jwt: fields.auth_token.take(errors, token_kind),
            token_ttl: fields.auth_token_ttl.take(errors, token_ttl),
            bcrypt_cost: fields
                .bcrypt_cost
                .take(errors, bcrypt_cost)
                .unwrap_or(DEFAULT_BCRYPT_COST),
            root_password: password_of(
                &fields.root_password,
                &fields.root_password_file,
                PASSWORD_BYTES_MAX,
                errors,
            ),
        }
    }
}

/// Warns if the bcrypt cost is out of range. As etcd does, core then uses the default cost.
pub(crate) fn bcrypt_cost_warning(fields: &Fields) -> Option<Warning> {
    (bcrypt_cost(fields.bcrypt_cost.text()) == Ok(None)).then(|| {
        let reason = format!("bcrypt has no such cost, so core uses {DEFAULT_BCRYPT_COST}");
        fields.bcrypt_cost.finding(reason, "write a number from 4 to 31")
    })
}

/// Returns `Ok(None)` for a number that is out of range, because that causes only a warning. Text
/// that is not a number is an error.
fn bcrypt_cost(text: &str) -> Parsed<Option<u32>> {
    let is_number = parse::is_whole_number(text.strip_prefix('-').unwrap_or(text));
    match parse::count(BCRYPT_COSTS)(text) {
        Err(_) if is_number => Ok(None),
        parsed => parsed.map(Some),
    }
}

fn token_ttl(text: &str) -> Parsed<Duration> {
    match parse::seconds(text)? {
        ttl if ttl.is_zero() => Ok(DEFAULT_TOKEN_TTL),
        ttl if ttl < TOKEN_TTL_MIN => Err(refusal("too short", "write at least 1s")),
        ttl => Ok(ttl),
    }
}

/// Parses a password that is given either directly in the variable `text`, or as a path in the
/// variable `file`. Setting both is an error.
pub(super) fn password_of(
    text: &Field,
    file: &Field,
    bytes_max: usize,
    errors: &mut Vec<ConfigError>,
) -> Option<Password> {
    if text.is_given() && file.is_given() {
        let reason = format!("{} is set, too", file.variable.name);
        errors.push(text.finding(reason, "remove one of them"));
        return None;
    }
    let file = file.take_optional(errors, parse::text).map(PathBuf::from);
    let text = text.take_optional(errors, |text| password(text, bytes_max));
    text.map(Password::Text).or(file.map(Password::File))
}

fn password(text: &str, bytes_max: usize) -> Parsed<Secret> {
    if text.len() > bytes_max {
        let reason = format!("longer than {bytes_max} bytes");
        return Err(refusal(reason, "choose a shorter password"));
    }
    Ok(Secret(text.to_owned()))
}

/// `simple`, or `jwt` with its options.
fn token_kind(text: &str) -> Parsed<Option<JwtSettings>> {
    let mut parts = text.split(',').map(str::trim);
    match parts.next() {
        Some("simple") if parts.next().is_none() => Ok(None),
        Some("simple") => {
            let remedy = "write simple alone; METASTORE_AUTH_TOKEN_TTL sets their lifetime";
            Err(refusal("simple tokens have no options", remedy))
        }
        Some("jwt") => jwt(parts).map(Some),
        _ => Err(refusal("not a kind of tokens", format!("write simple, or {JWT_EXAMPLE}"))),
    }
}

fn jwt<'t>(options: impl Iterator<Item = &'t str>) -> Parsed<JwtSettings> {
    let wrong = |reason: &str| refusal(reason, format!("write for example {JWT_EXAMPLE}"));
    let mut method = None;
    let mut pub_key = None;
    let mut priv_key = None;
    let mut ttl = None;
    for option in options {
        let (name, value) =
            option.split_once('=').ok_or_else(|| wrong("an option is not NAME=VALUE"))?;
        let slot = match name {
            "sign-method" => &mut method,
            "pub-key" => &mut pub_key,
            "priv-key" => &mut priv_key,
            "ttl" => &mut ttl,
            _ => return Err(wrong("an option is none of sign-method, priv-key, pub-key and ttl")),
        };
        if slot.replace(value).is_some() {
            return Err(refusal(format!("{name} is given twice"), "remove one of them"));
        }
    }

    // As in etcd, an option with an empty value is not set.
    let [method, pub_key, priv_key, ttl] =
        [method, pub_key, priv_key, ttl].map(|value| value.filter(|it| !it.is_empty()));
    let sign_method = sign_method(method)?;
    if sign_method.is_hmac() && priv_key.is_none() {
        let reason = format!("{} needs a secret", sign_method.as_str());
        return Err(refusal(reason, "add priv-key=FILE"));
    }
    if pub_key.is_none() && priv_key.is_none() {
        let remedy = "add priv-key=FILE, or pub-key=FILE if core only verifies tokens";
        return Err(refusal("no key is given", remedy));
    }
    let ttl = ttl.map_or(Ok(DEFAULT_TOKEN_TTL), parse::duration_at_least(TOKEN_TTL_MIN));
    let ttl = ttl.map_err(|it| refusal(format!("ttl is {}", it.reason), it.remedy))?;
    Ok(JwtSettings {
        sign_method,
        pub_key: pub_key.map(PathBuf::from),
        priv_key: priv_key.map(PathBuf::from),
        ttl,
    })
}

fn sign_method(name: Option<&str>) -> Parsed<SignMethod> {
    SignMethod::ALL.into_iter().find(|it| Some(it.as_str()) == name).ok_or_else(|| {
        let reason = if name.is_some() { "unknown sign-method" } else { "sign-method is missing" };
        let names = SignMethod::ALL.map(SignMethod::as_str).join(", ");
        refusal(reason, format!("write sign-method= and one of {names}"))
    })
}

#[cfg(test)]
#[path = "auth_tests.rs"]
mod tests;
