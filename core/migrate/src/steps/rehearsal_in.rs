//! Rehearses a move in, which replaces etcd with metastore (see `rehearsal.rs`).
//!
//! The checks depend on the *route*, which says where metastore's server, core, will run: in its
//! own systemd units, in etcd's unit, or in kubeadm's static Pod. On the last two routes, core
//! takes over etcd's settings and data directory.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::time::Instant;

use metastore_messages::data_dir::{Name, foreign_entries};
use metastore_messages::words;
use metastore_settings::Finding;

use super::checks::{require_data_in_use, require_existing_state, require_no_store};
use super::rehearsal::{INITIAL_CLUSTER, Rehearsal};
use super::request::Request;
use super::switch::set_metastore_store_aside;
use super::{evidence, kubeadm, members, purge, settings};
use crate::cluster::{Client, has_http_proxy};
use crate::failure::Result;
use crate::host::files::{self, OLD_MEMBER};
use crate::host::systemd::{self, CORE, DROP_IN};
use crate::host::{SETTINGS_FILE, Service, programs};
use crate::output::say;
use crate::rules::{Route, Server};

impl Rehearsal<'_> {
    /// Checks that metastore can start with the settings and the data of `etcd`.
    pub(super) fn rehearse_move_in(&mut self, etcd: &Service, request: &Request) -> Result<()> {
        self.attempt(|rehearsal| require_data_in_use(rehearsal.host, Server::Etcd));
        self.note_what_is_dropped(etcd);
        self.check_proxies(etcd);
        if self.host.route != Route::OwnUnits {
            self.check_shared_data_directory(etcd);
        }

        match self.host.route {
            Route::OwnUnits => {
                let metastore = self.configure_own_units(etcd)?;
                self.try_out_metastore(&metastore)
            }
            Route::EtcdUnit => {
                self.attempt(|_rehearsal| purge::require_safe_directory(etcd));
                self.attempt(|_rehearsal| systemd::require_replaceable_command());
                self.check_listed_members(etcd);
                // Core will run in this unit, so etcd's service is also metastore's.
                self.try_out_metastore(etcd)
            }
            Route::Kubeadm => {
                let metastore = self.plan_static_pod(request)?;
                self.try_out_metastore(&metastore)
            }
        }
    }

    /// Checks core's image, and records it together with etcd's image. Returns metastore's service
    /// as the future manifest describes it.
    fn plan_static_pod(&mut self, request: &Request) -> Result<Service> {
        self.record.details.image.clone_from(&request.image);
        self.attempt(|rehearsal| kubeadm::check_image(request.image.as_deref(), rehearsal.host));
        self.attempt(|rehearsal| kubeadm::remember_etcd_image(&mut rehearsal.record.details));
        Service::of_manifest(&kubeadm::core_manifest(&self.record)?)
    }

    /// Checks the settings with which core will start, and converts a snapshot as a trial.
    fn try_out_metastore(&mut self, metastore: &Service) -> Result<()> {
        if metastore.settings.member.is_forced() {
            self.add_problem(format!("{} has --force-new-cluster; remove it", metastore.label));
        }
        self.attempt(|rehearsal| rehearsal.run_validation(metastore));
        let converted = self.convert_a_snapshot(metastore);
        // The temporary files are removed even if the conversion has failed.
        files::remove_scratch(&metastore.data).and(converted)
    }

    /// Checks that the members do not depend on a proxy that only etcd can use.
    fn check_proxies(&mut self, etcd: &Service) {
        if self.record.sources.len() < 2 {
            return;
        }
        let urls = self.record.sources.iter().flat_map(|member| &member.peer_urls);
        let proxied: Vec<_> = urls.filter(|url| has_http_proxy(url, etcd)).cloned().collect();
        if !proxied.is_empty() {
            self.add_problem(format!(
                "an HTTP proxy responds at {}, and metastore's members speak gRPC; make it pass \
                 TCP, which works with etcd too",
                proxied.join(", ")
            ));
        }
        let variables = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];
        if let Some(name) = variables.into_iter().find(|name| etcd.has_variable(name)) {
            self.notes.push(format!("{name}: metastore connects to the other members directly"));
        }
    }

    /// Checks that metastore can take over etcd's data directory.
    fn check_shared_data_directory(&mut self, etcd: &Service) {
        let old = etcd.data.join(OLD_MEMBER);
        if old.exists() {
            self.add_problem(format!("{} exists; move it away", old.display()));
        }
        if let Ok(Some(foreign)) = foreign_entries(&etcd.data) {
            self.add_problem(format!(
                "in {}, {}; move it away",
                etcd.data.display(),
                foreign.reason
            ));
        }
    }

    /// Adds a note for each feature, setting or state of etcd that the migration does not carry
    /// over.
    fn note_what_is_dropped(&mut self, etcd: &Service) {
        if self.client.as_ref().is_some_and(Client::may_have_v2_keys) {
            self.notes.push("etcd has keys of the v2 API, which are not carried over".to_owned());
        }
        if let Some(log) = etcd.wal_dir() {
            self.notes.push(format!(
                "metastore keeps its log in its data directory, and not in {}. Leave --wal-dir in \
                 etcd's settings, because the conversion and the way back require it",
                log.display()
            ));
        }
        let ignored_settings = etcd.warnings.iter().filter(|it| is_about_etcd_setting(it));
        self.notes.extend(ignored_settings.filter_map(note_for));
        self.notes.push(
            "the cluster and its members get new ids, leases begin their full time again, and \
             clients log in again"
                .to_owned(),
        );
    }

    /// Copies etcd's settings to metastore's own units, and checks the result. Returns metastore's
    /// service with the new settings.
    fn configure_own_units(&mut self, etcd: &Service) -> Result<Service> {
        let unconfigured = self.host.service(Server::Metastore)?;
        require_no_store(unconfigured)?;
        if Path::new(DROP_IN).exists() {
            self.add_problem(format!(
                "{DROP_IN} makes etcd's unit run core; remove it, or add --in-place"
            ));
        }
        self.add_problems(&etcd.errors);
        // An interrupted conversion has left an incomplete store.
        if unconfigured.data.join(Name::Restoring).exists() {
            set_metastore_store_aside(unconfigured)?;
        }

        let can_copy_settings = etcd.errors.is_empty();
        if can_copy_settings {
            settings::copy(etcd, unconfigured, self.values_of_running_cluster())?;
        }

        let metastore = Service::of_unit(CORE)?;
        metastore.create_directory(&metastore.data)?;
        if can_copy_settings {
            // The copy sets the value that this check requires, unless the file had another one.
            self.attempt(|_rehearsal| require_existing_state(&metastore));
        }
        if let Some(unit) = &metastore.unit {
            self.attempt(|_rehearsal| unit.require(Server::Metastore));
        }
        self.check_sidecar_address(&metastore)?;
        self.note_change_of_disk(etcd, &metastore);
        Ok(metastore)
    }

    /// Returns the member list, and this member's name and peer URLs, as the cluster reports them.
    /// etcd ignores its settings for these values once it has data, so those may be outdated.
    fn values_of_running_cluster(&self) -> BTreeMap<&'static str, String> {
        let mut actual =
            BTreeMap::from([(INITIAL_CLUSTER, members::format_list(&self.record.sources))]);
        if let Some(own) = members::named(&self.record.sources, &self.record.name) {
            actual.insert("METASTORE_NAME", own.name.clone());
            actual.insert("METASTORE_INITIAL_ADVERTISE_PEER_URLS", own.peer_urls.join(","));
        }
        actual
    }

    /// Checks that no other program listens at the sidecar's address.
    fn check_sidecar_address(&mut self, metastore: &Service) -> Result<()> {
        let sidecar = metastore.settings.sidecar.listen;
        let is_in_use =
            TcpListener::bind(sidecar).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        // No problem is added if the setting has an error of its own, or the sidecar is running.
        if is_in_use
            && !metastore.errors.iter().any(|error| error.variable == "METASTORE_SIDECAR_LISTEN")
            && !systemd::is_running(systemd::SIDECAR)?
        {
            self.add_problem(format!(
                "{sidecar} is in use; change METASTORE_SIDECAR_LISTEN in {SETTINGS_FILE}"
            ));
        }
        Ok(())
    }

    /// Adds a note if the two data directories are on different volumes.
    fn note_change_of_disk(&mut self, etcd: &Service, metastore: &Service) {
        let volume =
            |path: &Path| path.metadata().ok().map(|directory| files::id(&directory).device);
        if volume(&etcd.data) != volume(&metastore.data) {
            self.notes.push(format!(
                "the data moves from the disk of {} to the disk of {}. To keep etcd's disk, see \
                 docs/deploy/own-units.md#keep-etcds-disk",
                etcd.data.display(),
                metastore.data.display()
            ));
        }
    }

    /// Checks that etcd's `--initial-cluster` lists the actual members, because core will use it.
    /// If both lists have a single member, they may differ.
    fn check_listed_members(&mut self, etcd: &Service) {
        let actual = &self.record.sources;
        let listed = members::configured(etcd);
        let is_single_member = actual.len() == 1 && listed.len() == 1;
        if members::format_list(&listed) != members::format_list(actual) && !is_single_member {
            self.add_problem(format!(
                "etcd's --initial-cluster is outdated, and core uses it; set it to {}",
                members::format_list(actual)
            ));
        }
    }

    /// Runs core's command `validate`, and adds its errors to the problems and its warnings to the
    /// notes.
    fn run_validation(&mut self, metastore: &Service) -> Result<()> {
        let validation = metastore.validate()?;
        self.add_problems(validation.errors_of_settings());
        // The data is checked only if metastore has its own data directory. A shared directory
        // still contains etcd's data.
        if self.host.route == Route::OwnUnits {
            self.add_problems(validation.errors_of_data());
        }
        self.notes.extend(validation.warnings.iter().filter_map(note_for));
        Ok(())
    }

    /// Converts a snapshot of the running etcd as a trial. Core does this as its own user, in its
    /// sandbox, and on the volume of its data directory, so that problems with any of these show
    /// now.
    fn convert_a_snapshot(&mut self, metastore: &Service) -> Result<()> {
        let Some(client) = &self.client else { return Ok(()) };
        let scratch = files::new_scratch(&metastore.data)?;
        let snapshot = scratch.join("snapshot.db");
        let bytes = client.save_snapshot(&snapshot)?;
        metastore.take_ownership(&scratch)?;
        let began = Instant::now();
        let mut restore = metastore.core()?;
        restore.args(["restore", "--bump-revision=0"]).arg(&snapshot);
        programs::output(restore.arg("--data-dir").arg(scratch.join("data")))?;
        let took = words::duration(began.elapsed());
        say(&format!("Converted a snapshot of {} in {took}.", words::bytes(bytes)));
        self.record.evidence.can_compare_hashes = !evidence::has_bump(&snapshot, bytes)?;
        Ok(())
    }
}

/// Whether the warning is about a setting of etcd that metastore ignores. All other warnings name
/// one of metastore's variables.
fn is_about_etcd_setting(warning: &Finding) -> bool {
    !warning.variable.starts_with("METASTORE_")
}

/// Returns the note for one of core's warnings about the settings, or `None` if it needs no note.
fn note_for(warning: &Finding) -> Option<String> {
    if !is_about_etcd_setting(warning) {
        // The warning about this variable only explains how to run `validate` by hand.
        return (warning.variable != "METASTORE_ENV_FILE").then(|| warning.to_string());
    }
    let name = warning.written_as.as_ref().unwrap_or(&warning.variable);
    // The setting may be spelled as a flag, a variable or a YAML key.
    let is_wal_dir = name.to_lowercase().replace('_', "-").ends_with("wal-dir");
    if is_wal_dir {
        // `note_what_is_dropped` has a separate note for it.
        return None;
    }
    // Core's advice to remove the setting is omitted, because etcd may still need the setting.
    Some(format!("{name}: {}", warning.reason))
}
