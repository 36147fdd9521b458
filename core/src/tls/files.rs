//! Reads certificates, keys and revocation lists. An error names the variable and the file, and
//! never quotes the file: it may hold a key.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;

use metastore_proto::config::TlsFile;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use super::certificate;

/// The bundle of all public CAs has a quarter of this.
pub(super) const BYTES_MAX: u64 = 1 << 20;
/// About 400,000 revoked certificates.
pub(super) const CRL_BYTES_MAX: u64 = 16 << 20;
/// The first byte of DER.
const SEQUENCE: u8 = 0x30;
const BROKEN: &str = "a PEM block in it is incomplete or damaged; write the whole file again";

/// The bytes of a file. Not `Debug`, because they may be a key.
#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    pub file: TlsFile,
    pub bytes: Vec<u8>,
}

impl Contents {
    pub(super) fn read(file: &TlsFile, bytes_max: u64) -> Result<Self, String> {
        let mut contents = Self { file: file.clone(), bytes: Vec::new() };
        match contents.fill(bytes_max) {
            Err(error) => Err(contents.error(format!(
                "core cannot read it: {error}; check the path and its permissions"
            ))),
            Ok(size) if size > bytes_max => {
                Err(contents
                    .error(format!("it has more than {} MiB; check the path", bytes_max >> 20)))
            }
            Ok(_) if contents.bytes.trim_ascii().is_empty() => {
                Err(contents.error("it is empty; write the file again"))
            }
            Ok(_) => Ok(contents),
        }
    }

    fn fill(&mut self, bytes_max: u64) -> io::Result<u64> {
        // Without the flag, opening a named pipe would wait for a writer.
        let file =
            File::options().read(true).custom_flags(libc::O_NONBLOCK).open(&self.file.path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok(file.take(bytes_max + 1).read_to_end(&mut self.bytes)? as u64)
    }

    pub(super) fn error(&self, what: impl Display) -> String {
        format!("{}={:?}: {what}", self.file.variable, self.file.path)
    }

    /// Without the byte order mark that editors on Windows write.
    fn text(&self) -> &[u8] {
        self.bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.bytes)
    }

    fn blocks<T: PemObject>(&self, what: &str) -> Result<Vec<T>, String> {
        let blocks: Result<Vec<T>, _> = T::pem_slice_iter(self.text()).collect();
        match blocks {
            Ok(blocks) if blocks.is_empty() => {
                Err(self.error(format!("it has no {what} in PEM; check the path")))
            }
            Ok(blocks) => Ok(blocks),
            Err(_quotes_the_file) => Err(self.error(BROKEN)),
        }
    }

    /// At least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let all: Vec<CertificateDer<'static>> = self.blocks("certificate")?;
        match all.iter().position(|der| certificate::parse(der).is_err()) {
            Some(at) => {
                Err(self.error(format!("certificate {} in it is not X.509; replace it", at + 1)))
            }
            None => Ok(all),
        }
    }

    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let has = |mark: &[u8]| self.bytes.windows(mark.len()).any(|it| it == mark);
        if has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED") {
            return Err(self.error("the key is encrypted; decrypt it with `openssl pkey`"));
        }
        self.blocks("private key")?.into_iter().next().ok_or_else(|| self.error(BROKEN))
    }

    /// One list in DER, or at least one in PEM.
    pub(super) fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
        self.blocks("revocation list in DER or").or_else(|error| match self.bytes.first() {
            Some(&SEQUENCE) => Ok(vec![self.bytes.clone().into()]),
            _ => Err(error),
        })
    }
}
