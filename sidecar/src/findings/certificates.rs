//! Findings about the TLS files of all members.

use metastore_messages::admin::{TlsExpiry, TlsPort};
use metastore_messages::words::counted;

use super::{Facts, Finding, Kind, Severity};

/// A file is reported this long before it expires, which leaves time to renew it across holidays.
pub const EXPIRY_NEAR_SECONDS: i64 = 14 * 86_400;

const EXPIRING: &str = "Renew it; core reads the new file without a restart.";
const EXPIRED: &str = "Open connections still work, but new ones may fail. Renew it before you \
    restart any member; core reads the new file without a restart.";
const RELOAD: &str =
    "Correct the files before the member restarts: core would not start with them.";

pub(super) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut add = |member: &str, ports: &[TlsPort]| {
        found.extend(ports.iter().flat_map(of_port).map(|finding| finding.about(member)));
    };
    // Core reports its own files before it knows the members.
    if let Some(response) = facts.current() {
        add(facts.own_name(), &response.tls_ports);
    }
    for other in facts.reporting() {
        if !facts.is_own(other.listed) {
            add(&other.name, &other.report.tls_ports);
        }
    }
    found
}

fn of_port(port: &TlsPort) -> impl Iterator<Item = Finding> {
    let TlsPort { name, reload_failure, expiries } = port;
    let failure = (!reload_failure.is_empty()).then(|| {
        let evidence = format!(
            "the {name} port still uses its old TLS files, and not the new ones: {reload_failure}"
        );
        Finding::new(Kind::TlsReloadFailed, "New TLS files are unusable", evidence, RELOAD)
    });
    let near = expiries.iter().filter(|expiry| expiry.left_seconds <= EXPIRY_NEAR_SECONDS);
    failure.into_iter().chain(near.map(of_expiry))
}

fn of_expiry(expiry: &TlsExpiry) -> Finding {
    let is_revocation_list = expiry.file.contains("crl");
    let what = if is_revocation_list { "a revocation list" } else { "a certificate" };
    let subject = format!("{what} in METASTORE_{}", expiry.file.to_ascii_uppercase());
    let Ok(left_seconds) = u64::try_from(expiry.left_seconds) else {
        let evidence = format!("{subject} has expired");
        let finding =
            Finding::new(Kind::CertificateExpired, "Certificate expired", evidence, EXPIRED);
        // An expired CA is only a warning, because it may have been replaced and merely left in the
        // file.
        let is_own_certificate = expiry.file.ends_with("cert_file");
        return finding.at(if is_own_certificate { Severity::Critical } else { Severity::Warning });
    };
    let days = counted(left_seconds / 86_400 + 1, "day", "days");
    let evidence = format!("{subject} expires within {days}");
    let finding =
        Finding::new(Kind::CertificateExpiring, "Certificate expires", evidence, EXPIRING);
    // For a revocation list this is only a notice, because such a list is often valid for one week.
    finding.at(if is_revocation_list { Severity::Notice } else { Severity::Warning })
}
