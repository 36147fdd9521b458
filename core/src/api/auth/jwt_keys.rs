//! The keys that sign and verify JWTs, from the files that METASTORE_AUTH_TOKEN names.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::PublicEncryptingKey;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, ParsedPublicKey,
    RsaEncoding, RsaKeyPair, VerificationAlgorithm,
};
use metastore_settings::{JwtSettings, SignMethod};
use x509_parser::pem::Pem;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// A shared secret, or a public key with an optional private key. It does not implement `Debug`, so
/// that secrets cannot be logged.
pub(super) enum Keys {
    Hmac(Box<hmac::Key>),
    Pair { public: ParsedPublicKey, private: Option<PrivateKey> },
}

pub(super) enum PrivateKey {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// The signing algorithm of a method that uses a key pair.
#[derive(Clone, Copy)]
enum Signing {
    Rsa(&'static dyn RsaEncoding),
    /// The string is the name of the curve, for error messages.
    Ecdsa(&'static EcdsaSigningAlgorithm, &'static str),
    Ed25519,
}

type Verifying = &'static dyn VerificationAlgorithm;

enum Algorithm {
    Hmac(hmac::Algorithm),
    Pair(Signing, Verifying),
}

fn algorithm(method: SignMethod) -> Algorithm {
    use Algorithm::{Hmac, Pair};
    use Signing::{Ecdsa, Ed25519, Rsa};
    use signature as s;
    match method {
        SignMethod::Hs256 => Hmac(hmac::HMAC_SHA256),
        SignMethod::Hs384 => Hmac(hmac::HMAC_SHA384),
        SignMethod::Hs512 => Hmac(hmac::HMAC_SHA512),
        SignMethod::Rs256 => Pair(Rsa(&s::RSA_PKCS1_SHA256), &s::RSA_PKCS1_2048_8192_SHA256),
        SignMethod::Rs384 => Pair(Rsa(&s::RSA_PKCS1_SHA384), &s::RSA_PKCS1_2048_8192_SHA384),
        SignMethod::Rs512 => Pair(Rsa(&s::RSA_PKCS1_SHA512), &s::RSA_PKCS1_2048_8192_SHA512),
        SignMethod::Ps256 => Pair(Rsa(&s::RSA_PSS_SHA256), &s::RSA_PSS_2048_8192_SHA256),
        SignMethod::Ps384 => Pair(Rsa(&s::RSA_PSS_SHA384), &s::RSA_PSS_2048_8192_SHA384),
        SignMethod::Ps512 => Pair(Rsa(&s::RSA_PSS_SHA512), &s::RSA_PSS_2048_8192_SHA512),
        SignMethod::Es256 => {
            Pair(Ecdsa(&s::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"), &s::ECDSA_P256_SHA256_FIXED)
        }
        SignMethod::Es384 => {
            Pair(Ecdsa(&s::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"), &s::ECDSA_P384_SHA384_FIXED)
        }
        SignMethod::Es512 => {
            Pair(Ecdsa(&s::ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"), &s::ECDSA_P521_SHA512_FIXED)
        }
        SignMethod::EdDsa => Pair(Ed25519, &s::ED25519),
    }
}

/// What is wrong with the keys, and what to do.
#[derive(Debug)]
pub(super) struct KeyError {
    pub reason: String,
    pub remedy: String,
}

impl KeyError {
    fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { reason: reason.into(), remedy: remedy.into() }
    }
}

impl Keys {
    pub(super) fn load(settings: &JwtSettings) -> Result<Self, KeyError> {
        let private = settings.priv_key.as_deref().map(|path| KeyFile::read("priv-key", path));
        let private = private.transpose()?;
        match algorithm(settings.sign_method) {
            Algorithm::Hmac(algorithm) => {
                let secret = private
                    .ok_or_else(|| KeyError::new("there is no secret", "add priv-key=FILE"))?;
                Ok(Self::Hmac(Box::new(hmac::Key::new(algorithm, &secret.content))))
            }
            Algorithm::Pair(signing, verifying) => {
                let private = private.map(|file| file.private_key(signing)).transpose()?;
                let public = match &settings.pub_key {
                    Some(path) => KeyFile::read("pub-key", path)?.public_key(signing, verifying)?,
                    None => private
                        .as_ref()
                        .and_then(|key| ParsedPublicKey::new(verifying, key.public_key()).ok())
                        .ok_or_else(|| {
                            KeyError::new("there is no public key", "add pub-key=FILE")
                        })?,
                };
                Self::Pair { public, private }.check_pair()
            }
        }
    }

    /// Verifies that the private and the public key belong together, by signing a test message.
    fn check_pair(self) -> Result<Self, KeyError> {
        let message = b"a test of the keys";
        let verifies_own_signature =
            || self.sign(message).is_some_and(|it| self.verify(message, &it));
        if self.can_sign() && !verifies_own_signature() {
            let reason = "pub-key and priv-key do not belong together";
            return Err(KeyError::new(reason, "name the files of one pair"));
        }
        Ok(self)
    }

    pub(super) fn can_sign(&self) -> bool {
        !matches!(self, Self::Pair { private: None, .. })
    }

    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Hmac(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Self::Pair { private, .. } => private.as_ref()?.sign(message),
        }
    }

    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Hmac(key) => hmac::verify(key, message, signature).is_ok(),
            Self::Pair { public, .. } => public.verify_sig(message, signature).is_ok(),
        }
    }
}

impl PrivateKey {
    /// Parses a private key in PKCS#8 format. PKCS#1 is also accepted for RSA, and SEC1 for ECDSA.
    fn parse(signing: Signing, der: &[u8]) -> Option<Self> {
        match signing {
            Signing::Rsa(padding) => {
                let key = RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der));
                key.ok().map(|key| Self::Rsa(key, padding))
            }
            Signing::Ecdsa(algorithm, _) => {
                EcdsaKeyPair::from_private_key_der(algorithm, der).ok().map(Self::Ecdsa)
            }
            Signing::Ed25519 => {
                Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok().map(Self::Ed25519)
            }
        }
    }

    fn public_key(&self) -> &[u8] {
        match self {
            Self::Rsa(key, _) => key.public_key().as_ref(),
            Self::Ecdsa(key) => key.public_key().as_ref(),
            Self::Ed25519(key) => key.public_key().as_ref(),
        }
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(key, padding) => {
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(*padding, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Self::Ecdsa(key) => Some(key.sign(&random, message).ok()?.as_ref().to_vec()),
            Self::Ed25519(key) => Some(key.try_sign(message).ok()?.as_ref().to_vec()),
        }
    }
}

impl Signing {
    fn needed_key(self) -> String {
        match self {
            Self::Rsa(_) => "an RSA key of 2048 to 8192 bits".to_owned(),
            Self::Ecdsa(_, curve) => format!("an ECDSA key on the curve {curve}"),
            Self::Ed25519 => "an Ed25519 key".to_owned(),
        }
    }
}

struct KeyFile {
    /// The option, as errors name it.
    name: String,
    content: Vec<u8>,
}

impl KeyFile {
    fn read(option: &str, path: &Path) -> Result<Self, KeyError> {
        let content = read_small(path).map_err(|error| {
            // The path is left out: with HMAC, an operator may have written the secret there.
            let reason = format!("the file of {option} cannot be read: {error}");
            KeyError::new(reason, "write the path of a key file")
        })?;
        let name = format!("{option} {path:?}");
        if content.trim_ascii().is_empty() {
            return Err(KeyError::new(format!("{name} is empty"), "write the key into it"));
        }
        Ok(Self { name, content })
    }

    /// Returns all PEM blocks of the file. The key may follow other blocks, such as `EC PARAMETERS`
    /// or a certificate.
    fn blocks(&self) -> impl Iterator<Item = Pem> {
        Pem::iter_from_buffer(&self.content).map_while(Result::ok)
    }

    fn private_key(&self, signing: Signing) -> Result<PrivateKey, KeyError> {
        self.blocks().find_map(|pem| PrivateKey::parse(signing, &pem.contents)).ok_or_else(|| {
            if String::from_utf8_lossy(&self.content).contains("ENCRYPTED") {
                let reason = format!("{} is encrypted", self.name);
                KeyError::new(reason, "decrypt it, for example with openssl pkey")
            } else {
                self.missing_key_error("private key", signing)
            }
        })
    }

    /// Finds the public key: a SubjectPublicKeyInfo, a certificate, or for RSA also PKCS#1.
    fn public_key(
        &self,
        signing: Signing,
        verifying: Verifying,
    ) -> Result<ParsedPublicKey, KeyError> {
        let parse = |pem: Pem| {
            let key_of_certificate = pem.parse_x509().ok().map(|it| it.public_key().raw.to_vec());
            ParsedPublicKey::new(verifying, key_of_certificate.unwrap_or(pem.contents)).ok()
        };
        let key = self.blocks().find_map(parse);
        let is_rsa = matches!(signing, Signing::Rsa(_));
        key.filter(|key| !is_rsa || has_usable_size(key))
            .ok_or_else(|| self.missing_key_error("public key or certificate", signing))
    }

    fn missing_key_error(&self, what: &str, signing: Signing) -> KeyError {
        let name = &self.name;
        let needed = signing.needed_key();
        let reason = format!("{name} has no {what} for this sign-method");
        KeyError::new(reason, format!("name a PEM file with {needed}"))
    }
}

/// Whether an RSA key has 2048 to 8192 bits. A key of another size can be parsed, but would verify
/// no token. `PublicEncryptingKey` is used only because its constructor checks the size.
fn has_usable_size(rsa: &ParsedPublicKey) -> bool {
    let der: Result<PublicKeyX509Der<'static>, _> = rsa.as_der();
    der.is_ok_and(|der| PublicEncryptingKey::from_der(der.as_ref()).is_ok())
}

/// Reads a regular file of at most [`FILE_BYTES_MAX`]. Other kinds of files are refused, because a
/// pipe might block, and a device may have no end.
fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut content = Vec::new();
    let len = File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    if len as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("larger than 1 MiB"));
    }
    Ok(content)
}
