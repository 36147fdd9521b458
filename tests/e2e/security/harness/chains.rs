//! Chains of certificates that openssl makes from a short description.
//!
//! A description has one part for each certificate, separated by `|`: the root, the intermediate
//! CAs, and the leaf. Each word of a part changes a default:
//!
//! | word | effect |
//! |---|---|
//! | `NAME=VALUE`, `no:NAME` | sets or removes an extension, in openssl's syntax |
//! | `key:rsa:1024`, `key:P-384`, `key:ed25519` | the key, instead of P-256 |
//! | `cn:NAME`, `mask:nombstr` | the CommonName, and its encoding |
//! | `-sha1`, `-sigopt:OPTION`, `-set_serial:1` | how the certificate is signed |
//! | `v1` | X.509 version 1 |
//! | `trusted` | this certificate is trusted, instead of the root |
//! | `unsent` | the leaf's file lacks this intermediate CA |
//! | `forged` | another key signs the certificates below it |
//! | `bundle:COUNT` | of the leaf: its file also has the root and unrelated CAs, in a wrong order |

use crate::harness::files::Files;
use metastore_tests::pki::{Authority, Leaf};

/// The CommonName of a leaf. A PrintableString cannot contain its underscore.
pub(crate) const USER: &str = "shop_app";

const OF_CA: [&str; 2] = ["basicConstraints=critical,CA:TRUE", "keyUsage=keyCertSign"];
const OF_LEAF: [&str; 3] = [
    "basicConstraints=CA:FALSE",
    "extendedKeyUsage=serverAuth,clientAuth",
    "subjectAltName=IP:127.0.0.1",
];

pub(crate) struct Chain {
    /// PEM for the file of trusted CAs.
    pub(crate) trusted: String,
    pub(crate) leaf: Leaf,
    /// The keys of the CAs in PEM, from the issuer of the leaf to the root.
    pub(crate) issuer_keys: Vec<String>,
}

impl Chain {
    /// `name` makes the subjects of its CAs unique.
    pub(crate) fn new(name: &str, description: &str) -> Self {
        let files = Files::new();
        let parts: Vec<Vec<_>> =
            description.split('|').map(|part| part.split_whitespace().collect()).collect();
        let last = parts.len() - 1;
        for (level, words) in parts.iter().enumerate() {
            let (name, defaults) = match level == last {
                true => (USER.to_owned(), &OF_LEAF[..]),
                false => (format!("{name}-ca-{level}"), &OF_CA[..]),
            };
            make(&files, level, value(words, "cn:").unwrap_or(&name), defaults, words);
        }
        let pem = |level: usize| files.read(&format!("{level}.crt"));
        let sent = (1..last).filter(|level| !parts[*level].contains(&"unsent"));
        let mut others: Vec<_> = sent.rev().map(pem).collect();
        if let Some(count) = value(&parts[last], "bundle:") {
            others.push(pem(0));
            others.extend((0..count.parse().unwrap()).map(|it| unrelated(it).pem()));
            others.reverse();
        }
        let key = files.read(&format!("{last}.key"));
        let trusted = parts.iter().position(|words| words.contains(&"trusted")).unwrap_or(0);
        let leaf = Leaf { certificate: pem(last) + &others.concat(), key, ..Leaf::default() };
        let issuer_keys = (0..last).rev().map(|level| files.read(&format!("{level}.key")));
        Self { trusted: pem(trusted), leaf, issuer_keys: issuer_keys.collect() }
    }
}

pub(crate) fn unrelated(number: usize) -> Authority {
    Authority::new(&format!("the unrelated certificate authority with the number {number}"))
}

fn value<'w>(words: &[&'w str], prefix: &str) -> Option<&'w str> {
    words.iter().find_map(|word| word.strip_prefix(prefix))
}

/// Makes `LEVEL.crt` and `LEVEL.key`.
fn make(files: &Files, level: usize, name: &str, defaults: &[&str], words: &[&str]) {
    let kept =
        defaults.iter().filter(|it| value(words, "no:").is_none_or(|no| !it.starts_with(no)));
    let lines = kept.chain(words.iter().filter(|it| it.contains('=')));
    let extensions: Vec<_> = lines.copied().collect();
    let mask = value(words, "mask:").unwrap_or("utf8only");
    files.write(
        "conf",
        format!(
            "[req]\ndistinguished_name=subject\nprompt=no\nutf8=yes\nstring_mask={mask}\n\
             [subject]\nO=tests\nCN={name}\n[directory]\nO=tests\n[extensions]\n{}\n",
            extensions.join("\n")
        ),
    );
    let key = match value(words, "key:").unwrap_or("P-256") {
        curve if curve.starts_with("P-") => format!("ec -pkeyopt ec_paramgen_curve:{curve}"),
        other => other.to_owned(),
    };
    let request = format!("req -config conf -newkey {key} -nodes -keyout {level}.key");
    let options = words.iter().filter(|word| word.starts_with('-'));
    let options: Vec<_> = options.map(|it| it.replacen(':', " ", 1)).collect();
    let issuer = level.checked_sub(1).map(|above| format!("-CA {above}.ca -CAkey {above}.key"));
    let signing = format!("{} -out {level}.crt", options.join(" "));
    if words.contains(&"v1") {
        let issuer = issuer.unwrap_or_else(|| format!("-signkey {level}.key"));
        files.openssl(&format!("{request} -out request"));
        files.openssl(&format!("x509 -req -in request -set_serial 7 {issuer} {signing}"));
    } else {
        let issuer = issuer.unwrap_or_default();
        files.openssl(&format!("{request} -x509 -extensions extensions {issuer} {signing}"));
    }
    files.write(&format!("{level}.ca"), files.read(&format!("{level}.crt")));
    if words.contains(&"forged") {
        files.openssl(&format!("{request} -x509 -extensions extensions -out {level}.ca"));
    }
}
