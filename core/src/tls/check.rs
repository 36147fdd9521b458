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

/// Returns the errors and the warnings.
pub fn check(settings: &Settings) -> (Vec<Finding>, Vec<Finding>) {
    let mut checker =
        Checker { settings, now: UnixTime::now(), errors: Vec::new(), warnings: Vec::new() };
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
    (checker.errors, checker.warnings)
}

#[derive(Clone, Copy)]
enum Severity {
    Error,
    Warning,
}

struct Checker<'s> {
    settings: &'s Settings,
    now: UnixTime,
    errors: Vec<Finding>,
    warnings: Vec<Finding>,
}

impl Checker<'_> {
    fn add(&mut self, severity: Severity, finding: Finding) {
        let finding = self.settings.respelled(finding);
        let all = match severity {
            Severity::Error => &mut self.errors,
            Severity::Warning => &mut self.warnings,
        };
        if !all.contains(&finding) {
            all.push(finding);
        }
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
            (Side::Peer, _) => self.check_for_members(&files, trust),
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
            self.add(severity, *file.error(reason, "replace the CA and its certificates"));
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
            self.add(Severity::Warning, *file.error(reason, "issue a new certificate"));
        }
        if let Some(cas) = cas
            && leaf_result.is_ok()
            && let Err(refusal) = Trust::new(cas.authorities()?).verify_parsed(
                &leaf,
                &intermediates,
                Role::Server,
                self.now,
            )
        {
            let variable = cas.file.variable;
            let reason = format!("clients with the CAs in {variable} will refuse it: {refusal}");
            self.add(
                Severity::Warning,
                *file.error(reason, "ignore this if clients trust another CA"),
            );
        }
        Ok(())
    }

    /// Reports if other members will refuse this member's certificates, as a server or as a caller.
    ///
    /// If no CAs are configured (`trust` is `None`), callers need no certificate, and each member
    /// verifies the members that it calls with its system's CAs. These may differ between hosts, so
    /// a refusal is then only a warning.
    fn check_for_members(
        &mut self,
        files: &Files,
        trust: Option<&Trust>,
    ) -> Result<(), Box<Finding>> {
        let remedy = "issue a new certificate, or correct the peer settings of all members";
        let refused = |file: &Contents, refusal: Refusal| {
            *file.error(format!("other members will refuse it: {refusal}"), remedy)
        };
        if let Some(Pair { cert: file, .. }) = &files.serving
            && self.settings.tls.peer.serves_tls
        {
            let (leaf, intermediates) = file.chain()?;
            let verify =
                |cas: &Trust| cas.verify_parsed(&leaf, &intermediates, Role::Server, self.now);
            let (verified, severity) = match trust {
                Some(trust) => (verify(trust), Severity::Error),
                None => (verify(&Trust::new(system_cas())), Severity::Warning),
            };
            let hosts = match server_name(self.settings) {
                Some(domain) => vec![domain],
                None => https_hosts(&self.settings.member.advertise_peer_urls),
            };
            let host_refusals = hosts.iter().filter_map(|host| leaf.check_host(host).err());
            for refusal in verified.err().into_iter().chain(host_refusals) {
                self.add(severity, refused(file, refusal));
            }
        }
        if let Some(Pair { cert: file, .. }) = files.calling.as_ref().or(files.serving.as_ref())
            && let Some(trust) = trust
        {
            let (leaf, intermediates) = file.chain()?;
            if let Err(refusal) = trust.verify_parsed(&leaf, &intermediates, Role::Client, self.now)
            {
                self.add(Severity::Error, refused(file, refusal));
            }
        }
        Ok(())
    }
}

/// The hosts of the `https` URLs, without `0.0.0.0` and `::`. Users of etcd often advertise these
/// listen addresses, which no certificate can name.
fn https_hosts(urls: &[String]) -> Vec<String> {
    let hosts = urls.iter().filter(|url| url.starts_with("https://")).filter_map(|url| host(url));
    hosts.filter(|it| !["0.0.0.0", "::"].contains(&it.as_str())).collect()
}
