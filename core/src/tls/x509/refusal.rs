//! Why a chain of certificates is refused.

use metastore_settings::escape_unprintable;
use rustls::CertificateError;

/// The most characters of a name that a message shows. The limit is necessary because a stranger
/// can choose the name.
const SHOWN_MAX: usize = 80;

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{sentence}")]
pub struct Refusal {
    /// Selects the TLS alert that the other side receives.
    pub kind: CertificateError,
    /// The reason, for logs and error messages.
    pub sentence: String,
}

impl Refusal {
    pub(crate) fn new(kind: CertificateError, sentence: impl Into<String>) -> Self {
        Self { kind, sentence: sentence.into() }
    }

    /// A refusal with the general alert, `bad_certificate`.
    pub(super) fn bad(sentence: impl Into<String>) -> Self {
        Self::new(CertificateError::BadEncoding, sentence)
    }
}

/// Quotes a name from a certificate, and shortens and sanitizes it so that it is safe to log.
pub(super) fn quoted(name: &str) -> String {
    let shown: String = name.chars().take(SHOWN_MAX).collect();
    format!("'{}{}'", escape_unprintable(&shown), if shown.len() < name.len() { "..." } else { "" })
}
