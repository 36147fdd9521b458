//! Commands about users, roles and tokens, and JWTs.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use metastore_domain::KeyRange;
use metastore_domain::command::{
    Access, AuthChange, Command, PasswordHash, Permission, TokenChange,
};
use metastore_fuzz::put_short_bytes;

/// One of each kind. Together they leave a row of each kind.
pub fn commands() -> Vec<Command> {
    let password = || PasswordHash("hash".into());
    let user = || "user".to_owned();
    let role = || "role".to_owned();
    let other = || "other".to_owned();
    let range = |end: &'static str| KeyRange::from_wire("a".into(), end.into());
    let grant = |access, end| AuthChange::Grant {
        role: role(),
        permission: Permission { access, range: range(end) },
    };
    let changes = [
        AuthChange::AddRoot { password: password() },
        AuthChange::Disable,
        AuthChange::Enable,
        AuthChange::ResetRoot { password: password() },
        AuthChange::AddUser { name: user(), password: Some(password()) },
        AuthChange::SetPassword { name: user(), password: password() },
        AuthChange::AddUser { name: other(), password: None },
        AuthChange::AddRole { name: role() },
        AuthChange::AddRole { name: other() },
        AuthChange::GrantRole { user: user(), role: role() },
        AuthChange::GrantRole { user: other(), role: other() },
        AuthChange::RevokeRole { user: other(), role: other() },
        AuthChange::DeleteRole { name: other() },
        AuthChange::DeleteUser { name: other() },
        grant(Access::Read, "\0"),
        grant(Access::Write, ""),
        grant(Access::ReadWrite, "b"),
        grant(Access::Read, "c"),
        AuthChange::Revoke { role: role(), range: range("c") },
    ];
    let tokens = [
        TokenChange::Issue { hash: [7; 32], user: user(), issued_at: 10 },
        TokenChange::Tick { elapsed_ms: 5, keep_ms: 100 },
        TokenChange::Renew(vec![[7; 32]]),
    ];
    changes.into_iter().map(Command::Auth).chain(tokens.map(Command::Tokens)).collect()
}

/// Headers with claims, for the target to sign, and tokens with a wrong signature.
pub fn jwts() -> Vec<Vec<u8>> {
    let ours = r#"{"alg":"HS256","typ":"JWT"}"#;
    let parts = [
        (ours, r#"{"exp":1700000300,"revision":5,"username":"user"}"#),
        (ours, r#"{"nbf":1.6e9,"revision":5.0,"username":"\u00e4\n","aud":["a",{}]}"#),
        (r#"{"alg":"none","crit":["b64"]}"#, r#"{"revision":1,"username":"root"}"#),
    ];
    let both = |(header, claims): (&str, &str)| {
        let mut unsigned = Vec::new();
        put_short_bytes(&mut unsigned, header.as_bytes());
        unsigned.extend_from_slice(claims.as_bytes());
        let token = [header, claims, "signature"].map(|it| URL_SAFE_NO_PAD.encode(it)).join(".");
        [unsigned, token.into_bytes()]
    };
    parts.into_iter().flat_map(both).collect()
}
