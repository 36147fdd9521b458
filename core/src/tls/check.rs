//! Checks the TLS files for `metastore-core validate`. It loads the files as core does at startup,
//! and verifies each certificate chain as the other side of a connection will. It writes nothing,
//! and opens no connection.
//!
//! A finding is an error if core would not start, or if a certificate is certain to be refused.
//! That is certain only if the verifying CAs are known. Other members are assumed to have this
//! member's peer settings, but the CAs of clients are unknown, so a certificate that clients may
//! refuse causes only a warning.

use metastore_settings::{Finding, PortTlsSettings, Settings};
use rustls::pki_types::UnixTime;

use super::credentials::{Credentials, Files, Pair, system_cas};
use super::files::Contents;
use super::port::Side;
use super::reload::{host, server_name};
use super::x509::{Refusal, Role, Trust};

/// The most unusable CAs that are reported for one file.
const CAS_MAX: usize = 5;

/// The result of [`check`].
#[derive(Debug, Default)]
pub struct Findings {
    pub errors: Vec<Finding>,
    pub warnings: Vec<Finding>,
}

/// Checks the TLS files of the client port and of the peer port.
pub fn check(settings: &Settings) -> Findings {
    let mut checker = Checker { settings, now: UnixTime::now(), findings: Findings::default() };
    if settings.tls.client.serves_tls {
        let checked = checker.check_port(Side::Client, &settings.tls.client);
        checker.add_failure(Severity::Error, checked);
    }
    if settings.needs_peer_tls() {
        let checked = checker.check_port(Side::Peer, &settings.tls.peer);
        checker.add_failure(Severity::Error, checked);
    } else {
        // At startup, core loads the peer files even if no URL needs them, but then it only warns
        // about a failure.
        let loaded = checker.load(&settings.tls.peer);
        checker.add_failure(Severity::Warning, loaded);
    }
    checker.findings
}

#[derive(Clone, Copy)]
enum Severity {
    Error,
    Warning,
}

struct Checker<'s> {
    settings: &'s Settings,
    now: UnixTime,
    findings: Findings,
}

impl Checker<'_> {
    /// Adds a finding unless it is a duplicate. Its settings are named as the operator wrote them.
    fn add(&mut self, severity: Severity, finding: Finding) {
        let finding = self.settings.respelled(finding);
        let all = match severity {
            Severity::Error => &mut self.findings.errors,
            Severity::Warning => &mut self.findings.warnings,
        };
        if !all.contains(&finding) {
            all.push(finding);
        }
    }

    /// Adds a finding about `file`.
    fn add_about(&mut self, severity: Severity, file: &Contents, reason: String, remedy: &str) {
        self.add(severity, *file.error(reason, remedy));
    }

    fn add_failure<T>(&mut self, severity: Severity, result: Result<T, Box<Finding>>) {
        if let Err(finding) = result {
            self.add(severity, *finding);
        }
    }

    fn load(&self, port: &PortTlsSettings) -> Result<(Files, Credentials), Box<Finding>> {
        let files = Files::read(port)?;
        // The check opens no connection.
        let makes_calls = false;
        let credentials = Credentials::new(&files, port, &self.settings.tls, makes_calls)?;
        Ok((files, credentials))
    }

    /// Checks the files of one port. Problems with certificates are added as findings. An error is
    /// returned if the files cannot be loaded.
    fn check_port(&mut self, side: Side, port: &PortTlsSettings) -> Result<(), Box<Finding>> {
        let (files, credentials) = self.load(port)?;
        let trust = credentials.trust.as_deref();
        if let Some(file) = &files.cas
            && let Some(trust) = trust
        {
            self.check_authorities(file, trust);
        }
        match (side, &files.serving) {
            (Side::Client, Some(pair)) => self.check_for_clients(&pair.cert, files.cas.as_ref()),
            (Side::Client, None) => Ok(()),
            (Side::Peer, _) => {
                self.check_as_peer_server(&files, trust)?;
                self.check_as_peer_caller(&files, trust)
            }
        }
    }

    /// Reports the unusable CAs in `file`. This is an error if no CA is usable, because core then
    /// refuses every caller.
    fn check_authorities(&mut self, file: &Contents, trust: &Trust) {
        let now = self.now;
        let unusable: Vec<_> =
            trust.trusted.iter().filter_map(|it| it.check(Role::Client, now).err()).collect();
        let are_all_unusable = unusable.len() == trust.trusted.len();
        let severity = if are_all_unusable { Severity::Error } else { Severity::Warning };
        for refusal in unusable.iter().take(CAS_MAX) {
            let reason = format!("core will refuse callers that depend on this CA: {refusal}");
            self.add_about(severity, file, reason, "replace the CA and its certificates");
        }
    }

    /// Warns if clients are likely to refuse the server certificate in `file`.
    fn check_for_clients(
        &mut self,
        file: &Contents,
        cas: Option<&Contents>,
    ) -> Result<(), Box<Finding>> {
        let (leaf, intermediates) = file.chain()?;
        let hosts = https_hosts(&self.settings.member.advertise_client_urls);
        let leaf_result = leaf.check(Role::Server, self.now);
        let host_refusals = hosts.iter().filter_map(|host| leaf.check_host(host).err());
        for refusal in leaf_result.clone().err().into_iter().chain(host_refusals) {
            let reason = format!("clients that verify it will refuse it: {refusal}");
            self.add_about(Severity::Warning, file, reason, "issue a new certificate");
        }
        if let Some(cas) = cas
            && leaf_result.is_ok()
        {
            let trust = Trust::new(cas.authorities()?);
            let verified = trust.verify_parsed(&leaf, &intermediates, Role::Server, self.now);
            if let Err(refusal) = verified {
                let variable = cas.file.variable;
                let reason =
                    format!("clients with the CAs in {variable} will refuse it: {refusal}");
                let remedy = "ignore this if clients trust another CA";
                self.add_about(Severity::Warning, file, reason, remedy);
            }
        }
        Ok(())
    }

    /// Reports if other members will refuse the certificate with which this member serves them.
    ///
    /// If no CAs are configured (`trust` is `None`), each member verifies it with its system's CAs.
    /// These may differ between hosts, so a refusal is then only a warning.
    fn check_as_peer_server(
        &mut self,
        files: &Files,
        trust: Option<&Trust>,
    ) -> Result<(), Box<Finding>> {
        let Some(Pair { cert: file, .. }) = &files.serving else { return Ok(()) };
        if !self.settings.tls.peer.serves_tls {
            return Ok(());
        }
        let (leaf, intermediates) = file.chain()?;
        let verify = |cas: &Trust| cas.verify_parsed(&leaf, &intermediates, Role::Server, self.now);
        let (verified, severity) = match trust {
            Some(trust) => (verify(trust), Severity::Error),
            None => (verify(&Trust::new(system_cas())), Severity::Warning),
        };
        // With DNS discovery, members may verify the discovery domain instead of the hosts.
        let hosts = match server_name(self.settings) {
            Some(domain) => vec![domain],
            None => https_hosts(&self.settings.member.advertise_peer_urls),
        };
        let host_refusals = hosts.iter().filter_map(|host| leaf.check_host(host).err());
        for refusal in verified.err().into_iter().chain(host_refusals) {
            self.add_refusal_by_members(severity, file, &refusal);
        }
        Ok(())
    }

    /// Reports if other members will refuse the certificate with which this member calls them. If
    /// no CAs are configured (`trust` is `None`), callers need no certificate.
    fn check_as_peer_caller(
        &mut self,
        files: &Files,
        trust: Option<&Trust>,
    ) -> Result<(), Box<Finding>> {
        let Some(trust) = trust else { return Ok(()) };
        let Some(Pair { cert: file, .. }) = files.calling.as_ref().or(files.serving.as_ref())
        else {
            return Ok(());
        };
        let (leaf, intermediates) = file.chain()?;
        if let Err(refusal) = trust.verify_parsed(&leaf, &intermediates, Role::Client, self.now) {
            self.add_refusal_by_members(Severity::Error, file, &refusal);
        }
        Ok(())
    }

    fn add_refusal_by_members(&mut self, severity: Severity, file: &Contents, refusal: &Refusal) {
        let reason = format!("other members will refuse it: {refusal}");
        let remedy = "issue a new certificate, or correct the peer settings of all members";
        self.add_about(severity, file, reason, remedy);
    }
}

/// The hosts of the `https` URLs, without `0.0.0.0` and `::`. Users of etcd often advertise these
/// listen addresses, which no certificate can name.
fn https_hosts(urls: &[String]) -> Vec<String> {
    let hosts = urls.iter().filter(|url| url.starts_with("https://")).filter_map(|url| host(url));
    hosts.filter(|it| !["0.0.0.0", "::"].contains(&it.as_str())).collect()
}
