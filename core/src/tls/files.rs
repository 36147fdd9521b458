//! Reads certificates, keys and revocation lists. An error names the setting and the file, but
//! never quotes the file's contents, which may include a private key.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use metastore_settings::{Finding, TlsFile};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::SigningKey;

use super::x509::{Certificate, DER_SEQUENCE_TAG};

/// The size limit for a file of certificates or keys. The bundle of all public CAs is a quarter of
/// this size.
pub(super) const BYTES_MAX: u64 = 1 << 20;
/// The size limit for a file of revocation lists: about 400,000 revoked certificates.
pub(super) const CRL_BYTES_MAX: u64 = 16 << 20;
const CERTIFICATE: &[u8] = b"CERTIFICATE";

/// The bytes of a file. Not `Debug`, because they may be a key.
#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    pub file: TlsFile,
    pub bytes: Vec<u8>,
}

impl Contents {
    pub(super) fn read(file: &TlsFile, bytes_max: u64) -> Result<Self, Box<Finding>> {
        let mut contents = Self { file: file.clone(), bytes: Vec::new() };
        match contents.fill(bytes_max) {
            Err(error) => {
                let reason = format!("core cannot read it: {error}");
                Err(contents.error(reason, "check the path and its permissions"))
            }
            Ok(size) if size > bytes_max => {
                let reason = format!("it has more than {} MiB", bytes_max >> 20);
                Err(contents.error(reason, "check the path"))
            }
            Ok(_) if contents.bytes.trim_ascii().is_empty() => {
                Err(contents.error("it is empty", "write the file again"))
            }
            Ok(_) => Ok(contents),
        }
    }

    /// Reads the file into `self.bytes`, and returns the number of bytes read. It reads one byte
    /// more than `bytes_max`, so that the caller can detect an oversized file.
    fn fill(&mut self, bytes_max: u64) -> io::Result<u64> {
        // Without the flag, opening a named pipe would wait for a writer.
        let file =
            File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&self.file.path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok(file.take(bytes_max + 1).read_to_end(&mut self.bytes)? as u64)
    }

    /// Builds an error that names this file and its setting.
    pub(super) fn error(&self, reason: impl Into<String>, remedy: &str) -> Box<Finding> {
        let value = Some(self.file.path.display().to_string());
        Box::new(Finding { value, ..Finding::of_name(self.file.variable, reason, remedy) })
    }

    fn missing_error(&self, what: &str) -> Box<Finding> {
        self.error(format!("it has no {what}"), "check the path")
    }

    /// Returns the decoded contents of the PEM blocks whose label `is_wanted` accepts. The PEM
    /// parser of rustls is not used, because it skips labels that it does not know and refuses
    /// header lines, whereas Go accepts both.
    fn blocks(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Vec<Vec<u8>>, Box<Finding>> {
        let broken = || {
            self.error("a PEM block in it is incomplete or damaged", "write the whole file again")
        };
        // Editors on Windows write a byte order mark.
        let text = self.bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.bytes);
        let mut lines = text.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii_end);
        let mut blocks = Vec::new();
        while let Some(rest_of_line) = lines.find_map(|line| line.strip_prefix(b"-----BEGIN ")) {
            let label = rest_of_line.strip_suffix(b"-----").ok_or_else(broken)?;
            let end_line = [b"-----END ".as_slice(), label, b"-----"].concat();
            let body = read_block_body(&mut lines, &end_line).ok_or_else(broken)?;
            if is_wanted(label) {
                blocks.push(decode_base64(&body).ok_or_else(broken)?);
            }
        }
        Ok(blocks)
    }

    fn certificates(&self) -> Result<Vec<Certificate>, Box<Finding>> {
        let parse = |(at, der): (usize, &Vec<u8>)| {
            Certificate::parse(der).map_err(|_| {
                self.error(format!("certificate {} in it is not X.509", at + 1), "replace it")
            })
        };
        self.blocks(|label| label == CERTIFICATE)?.iter().enumerate().map(parse).collect()
    }

    /// The leaf, and the certificates after it.
    pub(super) fn chain(&self) -> Result<(Certificate, Vec<Certificate>), Box<Finding>> {
        let mut all = self.certificates()?.into_iter();
        let leaf = all.next().ok_or_else(|| self.missing_error("certificate in PEM"))?;
        Ok((leaf, all.collect()))
    }

    /// Returns the CAs in the file, or an error if there are none. As in etcd, a CA may have
    /// another label than `CERTIFICATE`, such as `X509 CERTIFICATE`; such a block is skipped if it
    /// does not parse.
    pub(super) fn authorities(&self) -> Result<Vec<Certificate>, Box<Finding>> {
        let mut all = self.certificates()?;
        let others = self.blocks(|label| label != CERTIFICATE && label.ends_with(CERTIFICATE))?;
        all.extend(others.iter().filter_map(|der| Certificate::parse(der).ok()));
        if all.is_empty() { Err(self.missing_error("certificate in PEM")) } else { Ok(all) }
    }

    /// Returns the first private key. As in Go, its PEM label need not match its encoding.
    pub(super) fn key(&self) -> Result<Arc<dyn SigningKey>, Box<Finding>> {
        let has = |mark: &[u8]| self.bytes.windows(mark.len()).any(|it| it == mark);
        if has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED") {
            return Err(self.error("the key is encrypted", "decrypt it with `openssl pkey`"));
        }
        let blocks = self.blocks(|label| label.ends_with(b"PRIVATE KEY"))?;
        let der =
            blocks.first().ok_or_else(|| self.missing_error("private key in PEM"))?.as_slice();
        let forms = [
            PrivateKeyDer::Pkcs8(der.into()),
            PrivateKeyDer::Pkcs1(der.into()),
            PrivateKeyDer::Sec1(der.into()),
        ];
        forms.iter().find_map(|form| any_supported_type(form).ok()).ok_or_else(|| {
            self.error(
                "the key is damaged, or has a form or a type that core does not support",
                "use PKCS#8, PKCS#1 or SEC1 with RSA of 2048 to 8192 bits, P-256, P-384, P-521 or \
                 Ed25519",
            )
        })
    }

    /// Returns the revocation lists in DER. The file contains either one list in DER, or one or
    /// more in PEM.
    pub(super) fn revocation_lists(&self) -> Result<Vec<Vec<u8>>, Box<Finding>> {
        match self.blocks(|label| label == b"X509 CRL") {
            Ok(lists) if !lists.is_empty() => Ok(lists),
            _ if self.bytes.first() == Some(&DER_SEQUENCE_TAG) => Ok(vec![self.bytes.clone()]),
            Ok(_) => Err(self.missing_error("revocation list in DER or in PEM")),
            Err(broken) => Err(broken),
        }
    }
}

/// Consumes the lines of a PEM block up to `end_line`, and returns their Base64 text. Returns
/// `None` if the file ends or another block begins before that line.
fn read_block_body<'l>(
    lines: &mut impl Iterator<Item = &'l [u8]>,
    end_line: &[u8],
) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    for line in lines {
        if line.starts_with(b"-----BEGIN ") {
            return None;
        }
        if line.starts_with(end_line) {
            return Some(body);
        }
        let is_header = line.contains(&b':');
        if !is_header {
            body.extend_from_slice(line);
        }
    }
    None
}

/// Decodes Base64 in constant time, because `body` may be a private key. To use the decoder of
/// rustls, it wraps `body` in the PEM block of a key, whatever `body` contains.
fn decode_base64(body: &[u8]) -> Option<Vec<u8>> {
    let block: [&[u8]; 3] =
        [b"-----BEGIN PRIVATE KEY-----\n", body, b"\n-----END PRIVATE KEY-----\n"];
    let der = PrivatePkcs8KeyDer::from_pem_slice(&block.concat()).ok()?;
    Some(der.secret_pkcs8_der().to_vec())
}
