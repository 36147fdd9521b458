use std::ffi::OsString;

use super::*;
use crate::{Review, review};

const TOKEN: &str = "METASTORE_AUTH_TOKEN";
const PASSWORD: &str = "METASTORE_ROOT_PASSWORD";
const PASSWORD_FILE: &str = "METASTORE_ROOT_PASSWORD_FILE";

fn with_file(vars: &[(&str, &str)], content: &str) -> Review {
    let vars = vars.iter().map(|(name, text)| (OsString::from(name), OsString::from(text)));
    review(vars, |_| Ok(content.to_owned()))
}

fn with(vars: &[(&str, &str)]) -> Review {
    with_file(vars, "")
}

fn auth(vars: &[(&str, &str)]) -> AuthSettings {
    let found = with(vars);
    assert!(found.errors.is_empty(), "{:?}", found.errors);
    found.settings.auth
}

fn error(vars: &[(&str, &str)]) -> String {
    let errors = with(vars).errors;
    assert_eq!(errors.len(), 1, "{vars:?}: {errors:?}");
    errors[0].to_string()
}

/// Every text that can be made of a review.
fn printed(found: &Review) -> String {
    let effective = &found.settings.effective;
    let mut texts = vec![format!("{found:?}")];
    texts.extend(effective.iter().map(|it| format!("{it} {:?}", it.redacted())));
    texts.extend(found.errors.iter().chain(&found.warnings).map(ToString::to_string));
    texts.join("\n")
}

#[test]
fn the_defaults_are_those_of_etcd() {
    let token_ttl = Duration::from_secs(300);
    let expected = AuthSettings {
        jwt: None,
        token_ttl,
        bcrypt_cost: 10,
        root_password: None,
        allow_unauthenticated: None,
    };
    assert_eq!(auth(&[]), expected);
}

#[test]
fn the_lifetime_of_a_token_is_seconds_or_a_duration() {
    let name = "METASTORE_AUTH_TOKEN_TTL";
    for (text, seconds) in [("60", 60), ("0", 300), ("0s", 300), ("1h", 3600)] {
        assert_eq!(auth(&[(name, text)]).token_ttl.as_secs(), seconds, "{text}");
    }
    for text in ["-1", "soon", "10ms"] {
        assert!(error(&[(name, text)]).starts_with(name));
    }
}

#[test]
fn a_cost_that_bcrypt_lacks_is_the_default_with_a_warning() {
    for (text, cost, warnings) in
        [("4", 4, 0), ("31", 31, 0), ("3", 10, 1), ("32", 10, 1), ("0", 10, 1), ("-1", 10, 1)]
    {
        let found = with(&[("METASTORE_BCRYPT_COST", text)]);
        let outcome = (found.settings.auth.bcrypt_cost, found.warnings.len(), found.errors.len());
        assert_eq!(outcome, (cost, warnings, 0), "{text}");
    }
}

#[test]
fn the_options_of_jwt_are_read() {
    let expected = JwtSettings {
        sign_method: SignMethod::Es512,
        pub_key: Some("/a".into()),
        priv_key: Some("/b".into()),
        ttl: Duration::from_secs(600),
    };
    let text = "jwt,pub-key=/a,priv-key=/b,sign-method=ES512,ttl=10m";
    assert_eq!(auth(&[(TOKEN, text)]).jwt, Some(expected));
    for method in SignMethod::ALL {
        let text = format!("jwt,priv-key=/b,sign-method={}", method.as_str());
        let jwt = auth(&[(TOKEN, text.as_str())]).jwt.unwrap();
        assert_eq!((jwt.sign_method, jwt.ttl.as_secs()), (method, 300));
    }
}

#[test]
fn wrong_options_of_jwt_are_refused() {
    for (text, reason) in [
        ("oauth", "not a kind of tokens"),
        ("simple,ttl=5m", "no options"),
        ("jwt", "sign-method is missing"),
        ("jwt,sign-method=none,priv-key=a", "unknown sign-method"),
        ("jwt,sign-method=RS256", "no key"),
        ("jwt,sign-method=RS256,priv-key=", "no key"),
        ("jwt,sign-method=HS256,pub-key=a", "needs a secret"),
        ("jwt,sign-method=RS256,priv-key", "not NAME=VALUE"),
        ("jwt,sign-method=RS256,priv-key=a,priv-key=a", "priv-key is given twice"),
        ("jwt,sign-method=RS256,private-key=a", "none of"),
        ("jwt,sign-method=RS256,priv-key=a,ttl=5", "ttl is not a duration"),
        ("jwt,sign-method=RS256,priv-key=a,ttl=0", "ttl is too short"),
    ] {
        let error = error(&[(TOKEN, text)]);
        assert!(error.starts_with(TOKEN) && error.contains(reason), "{error}");
    }
}

#[test]
fn the_password_of_root_keeps_its_spaces_but_not_the_end_of_its_line() {
    let expected = Password::Text(Secret::from(" a b ".to_owned()));
    assert_eq!(auth(&[(PASSWORD, " a b \r\n")]).root_password, Some(expected));
    assert_eq!(auth(&[(PASSWORD_FILE, "/a")]).root_password, Some(Password::File("/a".into())));
}

#[test]
fn two_passwords_or_a_long_one_are_refused() {
    assert!(error(&[(PASSWORD, "a"), (PASSWORD_FILE, "/a")]).contains("remove one of them"));
    assert!(auth(&[(PASSWORD, "ä".repeat(36).as_str())]).root_password.is_some());
    assert!(error(&[(PASSWORD, ("ä".repeat(36) + "a").as_str())]).contains("72 bytes"));
}

#[test]
fn bitnamis_password_counts_except_in_a_pod_of_the_chart() {
    for name in ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"] {
        assert!(auth(&[(name, "no")]).root_password.is_some());
        assert!(auth(&[(name, "no"), (PASSWORD_FILE, "/a")]).root_password.is_some());
        let in_a_pod = with(&[(name, "no"), ("METASTORE_STATEFUL_SET", "store")]).errors;
        assert!(in_a_pod.iter().any(|it| it.reason.contains("every client could read and write")));
    }
}

#[test]
fn a_password_in_the_environment_is_never_printed() {
    let long = "hunter2".repeat(11);
    let cases: [&[(&str, &str)]; 8] = [
        &[(PASSWORD, "hunter2")],
        &[(PASSWORD, long.as_str())],
        &[(PASSWORD, "hunter2"), (PASSWORD_FILE, "/a")],
        &[("METASTORE_ROOT_PASSWROD", "hunter2")],
        &[("metastore_root_password", "hunter2")],
        &[("ETCD_ROOT_PASSWORD", "hunter2")],
        &[(TOKEN, "hunter2")],
        &[("METASTORE_MAX_TXN_OPS", "5 METASTORE_ROOT_PASSWORD=hunter2")],
    ];
    for vars in cases {
        assert!(!printed(&with(vars)).contains("hunter2"), "{vars:?}");
    }
    let line = "METASTORE_ROOT_PASSWORD=<hidden> (environment)";
    assert!(printed(&with(&[(PASSWORD, "hunter2")])).contains(line));
}

#[test]
fn a_password_in_the_settings_file_is_never_printed() {
    for content in [
        "METASTORE_ROOT_PASSWORD=hunter2",
        "METASTORE_ROOT_PASSWORD=hunter2\nMETASTORE_ROOT_PASSWORD=hunter22",
        "METASTORE_ROOT_PASSWORD hunter2",
        "METASTORE_ROOT_PASSWORD: hunter2",
        "METASTORE_ROOT_PASSWORDhunter2==",
        "ETCD_ROOT_PASSWORDhunter2=a",
        "METASTORE_ROOT_PASSWORD=\nhunter2",
        "METASTORE_ROOT_PASSWORD=\"hunter2",
        "METASTORE_ROOT_PASSWORD=$hunter2",
        "METASTORE_ROOT_PASSWROD=hunter2",
        "ROOT_PASSWORD=hunter2",
        "METASTORE_NAME=a METASTORE_ROOT_PASSWORD=hunter2",
    ] {
        let found = with_file(&[("METASTORE_ENV_FILE", "/file")], content);
        assert!(!printed(&found).contains("hunter2"), "{content}");
    }
}

#[test]
fn a_password_may_be_removed_from_the_settings_file() {
    let read = |content: &str| with_file(&[("METASTORE_ENV_FILE", "/file")], content).settings;
    let change = read("METASTORE_ROOT_PASSWORD=hunter2").change_to(&read(""));
    assert!(change.later.is_empty() && change.lost.is_empty(), "{change:?}");
    assert!(!format!("{change:?}").contains("hunter2"));
}
