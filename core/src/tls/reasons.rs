//! Turns the errors of a TLS handshake into sentences for operators. In these sentences, "it" is
//! the other side of the connection, and "core" is this program.

use std::io::{self, ErrorKind};

use rustls::{AlertDescription, Error, InvalidMessage, PeerIncompatible, PeerMisbehaved};

const TOO_LARGE: &str = "its certificate chain or another handshake message is larger than 64 KiB";

/// Why a handshake has failed.
pub fn reason(error: &io::Error) -> String {
    let Some(tls_error) = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) else {
        return match (error.kind(), error.to_string()) {
            (ErrorKind::UnexpectedEof, _) => "it has closed the connection".to_owned(),
            // rustls has no type for this error.
            (_, text) if text == "message buffer full" => TOO_LARGE.to_owned(),
            (_, text) => text,
        };
    };
    let sentence = match tls_error {
        Error::AlertReceived(alert) => return describe_alert(*alert),
        Error::NoCertificatesPresented => "it has sent no certificate from a trusted CA",
        // A refused chain is reported separately, by `with_refusal` in `verifier.rs`. So this error
        // means that the other side failed to prove that it has the certificate's private key.
        Error::InvalidCertificate(_) => "its signature does not match the key in its certificate",
        Error::InvalidMessage(
            InvalidMessage::HandshakePayloadTooLarge | InvalidMessage::CertificatePayloadTooLarge,
        ) => TOO_LARGE,
        Error::InvalidMessage(_) | Error::PeerSentOversizedRecord => "what it sends is not TLS",
        Error::PeerIncompatible(what) => describe_incompatibility(what),
        Error::NoApplicationProtocol => "it offers neither h2 nor http/1.1 in ALPN",
        Error::DecryptError => "core cannot decrypt what it sends",
        Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
            "the server name in its hello is not a DNS name"
        }
        Error::PeerMisbehaved(_)
        | Error::InappropriateMessage { .. }
        | Error::InappropriateHandshakeMessage { .. } => "it does not follow the TLS protocol",
        other => return other.to_string(),
    };
    sentence.to_owned()
}

fn describe_incompatibility(what: &PeerIncompatible) -> &'static str {
    match what {
        PeerIncompatible::NoCipherSuitesInCommon => "it has no cipher suite in common with core",
        PeerIncompatible::NoKxGroupsInCommon => "it has no key exchange group in common with core",
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            "it supports no signature algorithm for the key of this member"
        }
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            "it has no version of TLS in common with core"
        }
        _ => "it lacks a TLS extension that core requires",
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    let sentence = match alert {
        AlertDescription::UnknownCA => "it does not trust the CA of this member's certificate",
        AlertDescription::CertificateExpired => {
            "it reports that this member's certificate has expired or is not valid yet"
        }
        AlertDescription::CertificateRevoked => {
            "it reports that this member's certificate is revoked"
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied => "it refuses this member's certificate; see its log",
        AlertDescription::CertificateRequired => "it requires a certificate from this member",
        AlertDescription::DecryptError => "it cannot verify a signature of this member",
        AlertDescription::ProtocolVersion => "it has no version of TLS in common with core",
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            "it does not accept the TLS parameters of this member"
        }
        other => return format!("it has ended the handshake with TLS alert {}", u8::from(other)),
    };
    sentence.to_owned()
}
