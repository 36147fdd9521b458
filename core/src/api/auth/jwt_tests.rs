use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair};

use super::*;

const NOW: i64 = 1_800_000_000;

/// An RSA key takes long to make, so the tests share one.
static RSA: LazyLock<String> =
    LazyLock::new(|| KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem());

fn key(method: SignMethod) -> KeyPair {
    let algorithm = match method {
        SignMethod::Es256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        SignMethod::Es384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        SignMethod::Es512 => &rcgen::PKCS_ECDSA_P521_SHA512,
        SignMethod::EdDsa => &rcgen::PKCS_ED25519,
        _ => return KeyPair::from_pem(&RSA).unwrap(),
    };
    KeyPair::generate_for(algorithm).unwrap()
}

fn load(method: SignMethod, private: Option<&str>, public: Option<&str>) -> Result<Jwt, String> {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    };
    Jwt::load(&JwtSettings {
        sign_method: method,
        priv_key: private.map(|it| write("private", it)),
        pub_key: public.map(|it| write("public", it)),
        ttl: Duration::from_secs(300),
    })
    .map_err(|error| error.to_string())
}

fn with_secret() -> Jwt {
    load(SignMethod::Hs256, Some("hunter2"), None).unwrap()
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\r\n{}\r\n-----END {label}-----\r\n", STANDARD.encode(der))
}

fn accepts(verifier: &Jwt, signer: &Jwt) -> bool {
    verifier.verify(signer.sign("alice", 7, NOW).unwrap().as_bytes(), NOW).is_some()
}

#[test]
fn each_method_verifies_its_own_tokens_until_they_expire() {
    for method in SignMethod::ALL {
        let jwt = load(method, Some(&key(method).serialize_pem()), None).unwrap();
        let token = jwt.sign("a\"\nb", u64::MAX, NOW).unwrap();
        let claims =
            Claims { user: "a\"\nb".into(), revision: u64::MAX, expires_s: Some(NOW + 300) };
        assert_eq!(jwt.verify(token.as_bytes(), NOW + 299), Some(claims), "{method:?}");
        assert_eq!(jwt.verify(token.as_bytes(), NOW + 300), None, "{method:?}");
        let other = jwt.sign("root", 1, NOW).unwrap();
        let message = other.rsplit_once('.').unwrap().0;
        let signature = token.rsplit_once('.').unwrap().1;
        assert_eq!(
            jwt.verify(format!("{message}.{signature}").as_bytes(), NOW),
            None,
            "{method:?}"
        );
    }
}

#[test]
fn a_public_key_or_a_certificate_alone_verifies_and_does_not_sign() {
    for method in SignMethod::ALL.into_iter().filter(|it| !it.is_hmac()) {
        let key = key(method);
        let certificate = CertificateParams::default().self_signed(&key).unwrap().pem();
        for public in [key.public_key_pem(), certificate] {
            let signer = load(method, Some(&key.serialize_pem()), Some(&public)).unwrap();
            let verifier = load(method, None, Some(&public)).unwrap();
            assert!(signer.can_sign() && accepts(&verifier, &signer), "{method:?}");
            assert!(!verifier.can_sign() && verifier.sign("alice", 1, NOW).is_none());
        }
    }
}

#[test]
fn rsa_keys_may_be_in_pkcs1() {
    let key = key(SignMethod::Rs256);
    // PKCS#8 has 26 bytes before the PKCS#1 form of a key of this size.
    let private = pem("RSA PRIVATE KEY", &key.serialized_der()[26..]);
    let public = pem("RSA PUBLIC KEY", key.public_key_raw());
    let jwt = load(SignMethod::Rs256, Some(&private), Some(&public)).unwrap();
    assert!(accepts(&jwt, &jwt));
}

#[test]
fn an_ecdsa_key_may_be_in_sec1_behind_other_text() {
    let key = key(SignMethod::Es256);
    let pair =
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.serialized_der()).unwrap();
    let sec1: EcPrivateKeyRfc5915Der<'static> = pair.private_key().as_der().unwrap();
    let blocks = pem("EC PARAMETERS", &[6, 0]) + &pem("EC PRIVATE KEY", sec1.as_ref());
    let private = format!("a comment\n{blocks}");
    let jwt = load(SignMethod::Es256, Some(&private), Some(&key.public_key_pem())).unwrap();
    assert!(accepts(&jwt, &jwt));
}

#[test]
fn wrong_keys_are_refused_with_the_name_of_the_variable() {
    let private = key(SignMethod::Es256).serialize_pem();
    let public = key(SignMethod::Es256).public_key_pem();
    let encrypted = pem("ENCRYPTED PRIVATE KEY", b"a");
    let huge = "a".repeat(2 << 20);
    for (loaded, reason) in [
        (load(SignMethod::Es256, Some(&private), Some(&public)), "do not belong together"),
        (load(SignMethod::Es384, Some(&private), None), "P-384"),
        (load(SignMethod::Es512, None, Some(&public)), "P-521"),
        (load(SignMethod::Rs256, Some(&private), None), "an RSA key"),
        (load(SignMethod::EdDsa, None, Some(&public)), "an Ed25519 key"),
        (load(SignMethod::Es256, Some(&public), None), "no private key"),
        (load(SignMethod::Es256, Some(&encrypted), None), "is encrypted"),
        (load(SignMethod::Hs256, Some("\n"), None), "is empty"),
        (load(SignMethod::Hs256, Some(&huge), None), "larger than 1 MiB"),
    ] {
        let error = loaded.unwrap_err();
        assert!(error.starts_with("METASTORE_AUTH_TOKEN: ") && error.contains(reason), "{error}");
    }
}

#[test]
fn huge_and_malformed_tokens_are_refused() {
    let jwt = with_secret();
    let valid = jwt.sign("alice", 1, NOW).unwrap();
    let huge = jwt.sign(&"a".repeat(1 << 20), 1, NOW).unwrap();
    let cut = valid[..valid.len() - 4].to_owned();
    for token in [huge, ".".repeat(1_000_000), "..".into(), String::new(), cut, valid + "."] {
        assert_eq!(jwt.verify(token.as_bytes(), NOW), None);
    }
    assert_eq!(jwt.verify(b"\xff.\xff.\xff", NOW), None);
}

#[test]
fn a_header_with_another_algorithm_or_an_extension_is_refused() {
    let jwt = with_secret();
    let claims = json!({ "username": "root", "revision": 1 });
    let critical = json!({ "alg": "HS256", "crit": ["a"] });
    for header in [json!({ "alg": "none" }), json!({ "alg": "HS384" }), json!({}), critical] {
        let token = jwt.encode_and_sign(&header, &claims).unwrap();
        let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
        assert_eq!(jwt.verify(token.as_bytes(), NOW), None, "{header}");
        assert_eq!(jwt.verify(unsigned.as_bytes(), NOW), None, "{header}");
    }
}

#[test]
fn a_public_key_is_no_secret_for_hmac() {
    let public = key(SignMethod::Rs256).public_key_pem();
    let verifier = load(SignMethod::Rs256, None, Some(&public)).unwrap();
    assert!(!accepts(&verifier, &load(SignMethod::Hs256, Some(&public), None).unwrap()));
}

#[test]
fn the_claims_need_a_user_and_a_revision_and_their_times_hold() {
    let jwt = with_secret();
    for (claims, is_valid) in [
        (json!({ "username": "a", "revision": 1 }), true),
        (json!({ "username": "a", "revision": 1.0, "nbf": NOW, "sub": "b" }), true),
        (json!({ "username": "a", "revision": 1, "nbf": NOW + 1 }), false),
        (json!({ "username": "a", "revision": 1, "exp": 0 }), false),
        (json!({ "username": "a", "revision": 1, "exp": "never" }), false),
        (json!({ "username": "a", "revision": "1" }), false),
        (json!({ "username": "a", "revision": -1 }), false),
        (json!({ "username": "", "revision": 1 }), false),
        (json!({ "username": 1, "revision": 1 }), false),
        (json!({ "username": "a" }), false),
        (json!({ "revision": 1 }), false),
        (json!(["a", 1]), false),
    ] {
        let token = jwt.encode_and_sign(&json!({ "alg": "HS256" }), &claims).unwrap();
        assert_eq!(jwt.verify(token.as_bytes(), NOW).is_some(), is_valid, "{claims}");
    }
}

#[test]
fn debug_shows_no_key() {
    assert_eq!(format!("{:?}", with_secret()), "Jwt { method: Hs256, .. }");
}
