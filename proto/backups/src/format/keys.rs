//! Encrypts and decrypts backups with `age`. The sidecar needs only the public keys
//! ([`Recipients`]). The private keys ([`Identities`]) are needed to read a backup.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::digest;
use super::names::Id;
use crate::error::{Error, ErrorKind, Result};

const PRIVATE_KEY_PREFIX: &str = "age-secret-key-";
/// The bits in which the ids of one set of keys may differ ([`Recipients::other_id`]).
const VARIABLE_BITS: u64 = (1 << 24) - 1;

/// Hides each private key in a message. An operator may pass a key where a path is expected, and an
/// error message would then repeat the key.
pub fn without_private_keys(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;
    while let Some(start) = rest.to_ascii_lowercase().find(PRIVATE_KEY_PREFIX) {
        let (before, key) = rest.split_at(start);
        shown += before;
        shown += "(a private key)";
        rest = key.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || it == '-');
    }
    shown + rest
}

/// The public keys to which backups are encrypted. If there are no keys, nothing is encrypted.
#[derive(Clone, Default)]
pub struct Recipients {
    keys: Vec<Arc<dyn age::Recipient + Send + Sync>>,
    id: Id,
    /// The operator has written `none`, and has not merely left the setting empty.
    is_turned_off: bool,
}

impl Recipients {
    /// Parses a list of keys separated by commas or white space, or the word `none`. The error
    /// never quotes `text`, which may contain a private key.
    pub fn parse(text: &str) -> Result<Self> {
        let words = text.split(|it: char| it == ',' || it.is_whitespace());
        let mut words: Vec<_> = words.filter(|it| !it.is_empty()).map(str::to_lowercase).collect();
        words.sort();
        words.dedup();
        let is_turned_off = words == ["none"];
        if words.is_empty() || is_turned_off {
            return Ok(Self { is_turned_off, ..Self::default() });
        }
        let keys = words.iter().map(|word| parse_recipient(word)).collect::<Result<_>>()?;
        let id = Id(digest::short_hash(&[words.join(",").as_bytes()]));
        let recipients = Self { keys, id, is_turned_off: false };
        // A trial encryption detects a mix of post-quantum and classic keys, which age refuses.
        recipients.encrypt(Vec::new())?;
        Ok(recipients)
    }

    /// Identifies the set of keys, regardless of their order. The empty set has
    /// [`Id::NO_RECIPIENTS`].
    pub fn id(&self) -> Id {
        self.id
    }

    /// Another id of the same keys, under which all pieces can be stored again if a bucket forbids
    /// overwriting them. `seed` chooses among the ids. The set must not be empty.
    pub(crate) fn other_id(&self, seed: u64) -> Id {
        Id(self.id.0 ^ (seed & VARIABLE_BITS).max(1))
    }

    /// Whether `id` identifies these keys: it is [`Self::id`], or one that was derived from it.
    pub fn has_id(&self, id: Id) -> bool {
        if self.is_empty() || id == Id::NO_RECIPIENTS {
            return id == self.id;
        }
        id.0 & !VARIABLE_BITS == self.id.0 & !VARIABLE_BITS
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Whether the operator has set keys or `none`. Otherwise the setting may have been forgotten.
    pub fn is_chosen(&self) -> bool {
        !self.is_empty() || self.is_turned_off
    }

    /// Whether a sidecar with these keys may upload after a backup that was encrypted to the set
    /// `stored`. After an encrypted backup, plaintext is allowed only if the setting is `none`, so
    /// a forgotten setting cannot turn encryption off.
    pub fn may_follow(&self, stored: Id) -> bool {
        let was_plaintext = stored == Id::NO_RECIPIENTS;
        self.is_chosen() || was_plaintext
    }

    /// Returns `plain` as an age file, or unchanged if there are no keys.
    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Result<Vec<u8>> {
        if self.is_empty() {
            return Ok(plain);
        }
        let failed = |error: &dyn fmt::Display| Error::usage(format!("cannot encrypt: {error}"));
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(keys).map_err(|error| failed(&error))?;
        // age adds a header, and a tag for each 64 KiB. Both are estimated generously, so that the
        // buffer does not double.
        let header_bytes = 4096 * (self.keys.len() + 1);
        let tag_bytes = plain.len() / 1024;
        let room = plain.len() + tag_bytes + header_bytes;
        let encrypted = encryptor.wrap_output(Vec::with_capacity(room)).and_then(|mut writer| {
            writer.write_all(&plain)?;
            writer.finish()
        });
        encrypted.map_err(|error| failed(&error))
    }
}

#[expect(deprecated, reason = "classic keys are what most versions of age-keygen make")]
fn parse_recipient(word: &str) -> Result<Arc<dyn age::Recipient + Send + Sync>> {
    if let Ok(key) = word.parse::<age::x25519::Recipient>() {
        Ok(Arc::new(key))
    } else if let Ok(key) = word.parse::<age::pq::Recipient>() {
        Ok(Arc::new(key))
    } else if word.starts_with(PRIVATE_KEY_PREFIX) {
        Err(Error::usage("it has a private key"))
    } else {
        Err(Error::usage("not a list of age public keys"))
    }
}

impl fmt::Debug for Recipients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipients({})", self.id)
    }
}

/// Private keys. The default has none, and reads only what is not encrypted.
#[derive(Default)]
pub struct Identities {
    keys: Vec<Box<dyn age::Identity + Send + Sync>>,
    has_decrypted: AtomicBool,
}

impl Identities {
    /// Reads a file as `age-keygen` writes it. It may have several keys.
    pub fn read(path: &Path) -> Result<Self> {
        if path.to_string_lossy().to_ascii_lowercase().contains(PRIVATE_KEY_PREFIX) {
            let remedy = "write the key to a file, and name that file";
            return Err(Error::usage(format!("the identity is a key, not a path; {remedy}")));
        }
        let failed = |error: &dyn fmt::Display| {
            Error::usage(format!("cannot read the age keys in {}: {error}", path.display()))
        };
        let file = File::open(path).map_err(|error| failed(&error))?;
        let parsed =
            age::IdentityFile::from_buffer(BufReader::new(file)).map_err(|error| failed(&error))?;
        let keys = parsed.into_identities().map_err(|error| failed(&error))?;
        if keys.is_empty() {
            return Err(failed(&"the file has no key"));
        }
        Ok(Self { keys, ..Self::default() })
    }

    /// Whether these keys have decrypted any object.
    pub fn has_decrypted(&self) -> bool {
        self.has_decrypted.load(Ordering::Relaxed)
    }

    /// Decrypts an age file. `object` names the file in error messages.
    pub(crate) fn decrypt(&self, object: &str, encrypted: &[u8]) -> Result<Vec<u8>> {
        let remedy = "name its private key with --identity or METASTORE_BACKUP_IDENTITY_FILE";
        if self.keys.is_empty() {
            return Err(Error::new(
                ErrorKind::Encrypted,
                format!("{object} is encrypted: {remedy}"),
            ));
        }
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let reader = age::Decryptor::new_buffered(encrypted).and_then(|it| it.decrypt(keys));
        let mut reader = reader.map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => {
                let remedy = "add the private key of that time to the identity file";
                Error::new(
                    ErrorKind::Encrypted,
                    format!("{object} is encrypted to another key: {remedy}"),
                )
            }
            error => Error::damaged(object, error),
        })?;
        let mut plain = Vec::with_capacity(encrypted.len());
        reader.read_to_end(&mut plain).map_err(|error| Error::damaged(object, error))?;
        self.has_decrypted.store(true, Ordering::Relaxed);
        Ok(plain)
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identities({} keys)", self.keys.len())
    }
}

/// Generates a key pair for a test.
#[cfg(test)]
#[expect(deprecated, reason = "classic keys are quick in a debug build")]
pub(crate) fn generate() -> (Recipients, Identities) {
    let key = age::x25519::Identity::generate();
    let recipients = Recipients::parse(&key.to_public().to_string()).unwrap();
    (recipients, Identities { keys: vec![Box::new(key)], ..Identities::default() })
}

#[cfg(test)]
#[expect(deprecated, reason = "classic keys are quick in a debug build")]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn only_the_private_key_decrypts() {
        let (recipients, identities) = generate();
        let (_, other) = generate();
        let mut encrypted = recipients.encrypt(b"a value".to_vec()).unwrap();
        assert_eq!(identities.decrypt("it", &encrypted).unwrap(), b"a value");
        for wrong in [other, Identities::default()] {
            assert_eq!(wrong.decrypt("it", &encrypted).unwrap_err().kind, ErrorKind::Encrypted);
        }
        *encrypted.last_mut().unwrap() ^= 1;
        assert_eq!(identities.decrypt("it", &encrypted).unwrap_err().kind, ErrorKind::Damaged);
    }

    #[test]
    fn the_id_does_not_depend_on_the_order() {
        let [a, b] = [(); 2].map(|()| age::x25519::Identity::generate().to_public());
        let id = |text: String| Recipients::parse(&text).unwrap().id();
        assert_eq!(id(format!("{a}, {b}")), id(format!("{b}\n{a} {a}")));
        assert_ne!(id(format!("{a},{b}")), id(a.to_string()));
        assert_eq!(id(String::new()), Id(0));
    }

    #[test]
    fn another_id_identifies_only_the_same_keys() {
        let (recipients, _) = generate();
        let (strangers, _) = generate();
        let plain = Recipients::default();
        for id in [0, 1, u64::MAX].map(|seed| recipients.other_id(seed)) {
            assert!(id != recipients.id() && recipients.has_id(id));
            assert!(!strangers.has_id(id) && !plain.has_id(id));
        }
        assert!(plain.has_id(Id::NO_RECIPIENTS) && !plain.has_id(Id(1)));
        assert!(!recipients.has_id(Id::NO_RECIPIENTS));
    }

    #[test]
    fn a_private_key_is_refused_and_not_repeated() {
        let private = age::x25519::Identity::generate().to_string();
        let error = Recipients::parse(private.expose_secret()).unwrap_err();
        assert_eq!(error.message, "it has a private key");
    }
}
