//! The certificate that core generates itself if `METASTORE_AUTO_TLS` or `METASTORE_PEER_AUTO_TLS`
//! is set.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use metastore_settings::TlsFile;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};
use rustls::pki_types::UnixTime;

use super::files::{BYTES_MAX, Contents};

const DAY: u64 = 86_400;
/// The certificate is renewed this many seconds before it expires. That is one hour before the
/// sidecar, which monitors core, would begin to warn of the expiry.
const RENEW_BEFORE: u64 = 14 * DAY + 3600;

#[derive(Debug)]
pub(super) struct SelfSigned {
    pub cert: TlsFile,
    pub key: TlsFile,
    pub hosts: Vec<String>,
    pub years: u32,
}

impl SelfSigned {
    /// Generates a new certificate and key, unless the files contain a matching pair that is valid
    /// for longer than [`RENEW_BEFORE`].
    pub(super) fn renew_if_due(&self, now: UnixTime) -> Result<(), String> {
        let until = (now.as_secs() + RENEW_BEFORE).cast_signed();
        if self.stored_expiry().is_some_and(|expiry| expiry > until) {
            return Ok(());
        }
        let path = &self.cert.path;
        self.make(now).map_err(|error| {
            format!("cannot write the self-signed certificate {path:?}: {error}; check the disk")
        })?;
        tracing::info!(?path, "core has made a self-signed certificate");
        Ok(())
    }

    /// Returns when the stored certificate expires, in Unix seconds. Returns `None` if the files
    /// are unreadable or do not match, as after a crash between the two writes.
    fn stored_expiry(&self) -> Option<i64> {
        let (leaf, _) = Contents::read(&self.cert, BYTES_MAX).ok()?.chain().ok()?;
        let key = Contents::read(&self.key, BYTES_MAX).ok()?.key().ok()?;
        let is_pair = key.public_key().as_deref() == Some(&*leaf.key.der);
        is_pair.then_some(leaf.not_after)
    }

    fn make(&self, now: UnixTime) -> io::Result<()> {
        let mut params = CertificateParams::new(self.hosts.clone()).map_err(io::Error::other)?;
        let unix_epoch = rcgen::date_time_ymd(1970, 1, 1);
        let issued_at = unix_epoch + Duration::from_secs(now.as_secs());
        // The clock of a client may be behind.
        params.not_before = issued_at - Duration::from_secs(3600);
        params.not_after = issued_at + Duration::from_secs(u64::from(self.years) * 365 * DAY);
        params.distinguished_name.push(DnType::CommonName, "metastore");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        write(&self.key.path, &key.serialize_pem())?;
        write(&self.cert.path, &certificate.pem())
    }
}

/// Atomically replaces the file with a new file that only core's user may read.
fn write(path: &Path, text: &str) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    let part = path.with_extension("part");
    // A crash may have left this file. It is created again, because `mode` applies only then.
    match fs::remove_file(&part) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&part)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(part, path)
}
