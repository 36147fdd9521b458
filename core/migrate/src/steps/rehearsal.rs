//! The rehearsal, which is the first step of a migration. While the old server still serves, it
//! looks for everything that would make a later step fail, and reports all problems at once.
//!
//! A *move in* replaces etcd with metastore, and a *move out* returns to etcd. The *route* says
//! where metastore's server, core, runs: in its own systemd units, in etcd's unit, or in kubeadm's
//! static Pod.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::time::Instant;

use metastore_core::disk::volume::check_space;
use metastore_messages::data_dir::{Name, foreign_entries};
use metastore_messages::words::{self, counted};
use metastore_settings::Finding;

use super::checks::{
    require_data_in_use, require_existing_state, require_no_export, require_no_store,
};
use super::request::Request;
use super::switch::set_own_store_aside;
use super::{etcd_data, kubeadm, members, settings};
use crate::cluster::{Client, look_at_members, look_at_self};
use crate::failure::{OnPath, Result, fail};
use crate::host::files::{self, OLD_MEMBER};
use crate::host::manifest::{self, Manifest};
use crate::host::systemd::{self, CORE, DROP_IN};
use crate::host::{Host, SETTINGS_FILE, Service, programs};
use crate::output::say;
use crate::rules::{
    Details, Direction, Order, Record, Refusal, Route, Seen, Server, Stage, obstacles,
};

const INITIAL_CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";
const ETCD_DEFAULT_QUOTA: i64 = 2 << 30;

struct Rehearsal<'r> {
    host: &'r Host,
    record: Record,
    /// A connection to this host's member. If it is `None`, the member has not responded, and the
    /// checks that need a snapshot are skipped.
    client: Option<Client>,
    /// Any problem makes the rehearsal fail.
    problems: Vec<Refusal>,
    /// Remarks for the operator, which do not make the rehearsal fail.
    notes: Vec<String>,
}

/// Runs the rehearsal. If it finds no problem, returns a new record of the migration in the stage
/// `Prepared`. `details` come from the record of the previous migration.
pub(super) fn rehearse(
    host: &Host,
    direction: Direction,
    request: &Request,
    details: Details,
) -> Result<Record> {
    programs::find("metastore-core")?;
    let source = host.service(direction.source())?;
    let name = source.settings.member.name.clone();
    let record = Record {
        direction,
        route: host.route,
        stage: Stage::Prepared,
        is_halted: false,
        target_name: name.clone(),
        name,
        sources: members::configured(source),
        targets: Vec::new(),
        details,
    };
    let mut rehearsal =
        Rehearsal { host, record, client: None, problems: Vec::new(), notes: Vec::new() };
    rehearsal.attempt(|rehearsal| rehearsal.read_cluster(source));
    rehearsal.record.targets = rehearsal.record.sources.clone();
    rehearsal.attempt(|rehearsal| match direction {
        Direction::In => rehearsal.rehearse_move_in(source, request),
        Direction::Out => rehearsal.rehearse_move_out(request),
    });
    rehearsal.finish()
}

impl Rehearsal<'_> {
    /// Runs one part of the rehearsal. If the part fails, its error is added to the problems, and
    /// the rehearsal continues.
    fn attempt(&mut self, part: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(problem) = part(self) {
            self.problems.push(problem);
        }
    }

    fn add_problem(&mut self, text: impl ToString) {
        self.problems.push(Refusal::new(text.to_string()));
    }

    fn add_problems(&mut self, texts: impl IntoIterator<Item = impl ToString>) {
        for text in texts {
            self.add_problem(text);
        }
    }

    /// Prints each distinct note. Returns the record, or one error that lists all problems.
    fn finish(self) -> Result<Record> {
        let mut printed = BTreeSet::new();
        for note in &self.notes {
            let is_new = printed.insert(note);
            if is_new {
                say(&format!("Note: {note}"));
            }
        }
        if self.problems.is_empty() {
            say(&format!("This host is prepared. {}", Order::of(&self.record.sources)));
            return Ok(self.record);
        }
        let count = counted(self.problems.len(), "problem", "problems");
        let mut all = Refusal::new(format!(
            "the rehearsal has found {count}; correct the following, and repeat the command"
        ));
        for Refusal { reason, next } in self.problems {
            all.reason += &format!("\n* {}", reason.replace('\n', "\n  "));
            all.next.extend(next);
        }
        Err(all)
    }

    /// Reads the current members into the record, and checks the health of the cluster. A stopped
    /// metastore is not asked: its members are read from its data directory.
    fn read_cluster(&mut self, source: &Service) -> Result<()> {
        if self.record.direction == Direction::Out && !self.host.local(Server::Metastore)?.runs {
            let stored = members::stored(source)?;
            self.record.sources = stored.own.into_iter().chain(stored.others).collect();
            self.record.sources.sort();
            return Ok(());
        }
        let client = Client::connect(source)?;
        let view = client.members()?;
        let name = &self.record.name;
        let others = look_at_members(&members::without(&view.members, name), &self.host.services());
        self.problems.extend(obstacles(self.record.direction, &view, &others));
        // The step that starts the new server waits until it reaches this host's member at its peer
        // URL, so that URL must be reachable from this host.
        if !others.is_empty()
            && let Some(own) = members::named(&view.members, name)
            && let Seen::Unknown(cause) = look_at_self(own, source)
        {
            self.add_problem(format!("this host cannot reach its own peer URL: {cause}"));
        }
        // `others` lacks every member with this name, and there must be exactly one.
        if others.len() + 1 != view.members.len() {
            self.add_problem("several members have the same name; give each its own");
        }
        self.record.sources = view.members;
        // This linearizable read proves that the cluster has a quorum.
        client.view()?;
        for alarm in client.alarms()? {
            if alarm.contains("CORRUPT") {
                self.add_problem(format!("the cluster reports {alarm}; repair it first"));
            } else {
                self.notes.push(format!("this alarm is not carried over: {alarm}"));
            }
        }
        self.client = Some(client);
        Ok(())
    }

    fn rehearse_move_in(&mut self, etcd: &Service, request: &Request) -> Result<()> {
        self.attempt(|rehearsal| require_data_in_use(rehearsal.host, Server::Etcd));
        self.note_what_is_dropped(etcd);
        if self.host.route != Route::OwnUnits {
            self.check_shared_data_directory(etcd);
        }

        let configured;
        let metastore = match self.host.route {
            Route::OwnUnits => {
                configured = self.configure_own_units(etcd)?;
                &configured
            }
            Route::EtcdUnit => {
                self.check_listed_members(etcd);
                etcd
            }
            Route::Kubeadm => {
                self.record.details.image.clone_from(&request.image);
                self.attempt(|rehearsal| {
                    kubeadm::check_image(request.image.as_deref(), rehearsal.host)
                });
                self.attempt(|rehearsal| {
                    kubeadm::remember_etcd_image(&mut rehearsal.record.details)
                });
                configured = Service::of_manifest(&kubeadm::core_manifest(&self.record)?)?;
                &configured
            }
        };

        if metastore.settings.member.force_new_cluster > 0 {
            self.add_problem(format!("{} has --force-new-cluster; remove it", metastore.label));
        }
        self.attempt(|rehearsal| rehearsal.validate(metastore));
        let converted = self.convert_a_snapshot(metastore);
        // The temporary files are removed even if the conversion has failed.
        files::remove_scratch(&metastore.data).and(converted)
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
        // Warnings that name etcd's own settings are about settings that metastore ignores.
        let is_ignored = |warning: &&Finding| !warning.variable.starts_with("METASTORE_");
        let ignored: Vec<_> = etcd.warnings.iter().filter(is_ignored).cloned().collect();
        self.note_warnings(&ignored);
        self.notes.push(
            "the cluster and its members get new ids, leases begin their full time again, and \
             clients log in again"
                .to_owned(),
        );
    }

    /// Adds core's warnings about settings to the notes. For a setting of etcd, only the reason is
    /// shown: core's advice to remove the setting does not apply while etcd may still need it.
    fn note_warnings(&mut self, warnings: &[Finding]) {
        for warning in warnings {
            let name = warning.written_as.as_ref().unwrap_or(&warning.variable);
            if warning.variable == "METASTORE_ENV_FILE" {
                // Omitted: this warning only explains how to run `validate` by hand.
            } else if warning.variable.starts_with("METASTORE_") {
                self.notes.push(warning.to_string());
            } else if name.to_lowercase().replace('_', "-").ends_with("wal-dir") {
                // Omitted: `note_what_is_dropped` has a separate note for this setting.
            } else {
                self.notes.push(format!("{name}: {}", warning.reason));
            }
        }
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
            set_own_store_aside(unconfigured)?;
        }

        // These values are taken from the running cluster. etcd ignores the corresponding settings
        // once it has data, so they may be outdated.
        let mut actual = BTreeMap::from([(INITIAL_CLUSTER, members::listed(&self.record.sources))]);
        if let Some(own) = members::named(&self.record.sources, &self.record.name) {
            actual.insert("METASTORE_NAME", own.name.clone());
            actual.insert("METASTORE_INITIAL_ADVERTISE_PEER_URLS", own.peer_urls.join(","));
        }
        if etcd.errors.is_empty() {
            settings::copy(etcd, unconfigured, actual)?;
        }

        let metastore = Service::of_unit(CORE)?;
        metastore.create_directory(&metastore.data)?;
        if etcd.errors.is_empty() {
            self.attempt(|_rehearsal| require_existing_state(&metastore));
        }
        self.check_sidecar_address(&metastore)?;
        self.note_change_of_disk(etcd, &metastore);
        Ok(metastore)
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

    fn check_listed_members(&mut self, etcd: &Service) {
        let actual = &self.record.sources;
        let listed = members::configured(etcd);
        let is_alone = actual.len() == 1 && listed.len() == 1;
        if members::listed(&listed) != members::listed(actual) && !is_alone {
            self.add_problem(format!(
                "etcd's --initial-cluster is outdated, and core uses it; set it to {}",
                members::listed(actual)
            ));
        }
    }

    fn validate(&mut self, metastore: &Service) -> Result<()> {
        let validation = metastore.validate()?;
        self.add_problems(validation.errors_of_settings());
        // On the other routes, the data directory still contains etcd's data.
        if self.host.route == Route::OwnUnits {
            self.add_problems(validation.errors_of_data());
        }
        self.note_warnings(&validation.warnings);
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
        Ok(())
    }

    fn rehearse_move_out(&mut self, request: &Request) -> Result<()> {
        self.attempt(|_rehearsal| require_no_export());
        self.attempt(|rehearsal| require_data_in_use(rehearsal.host, Server::Metastore));
        let etcd = self.host.service(Server::Etcd)?;
        self.record.details.cores_configuration = match self.host.route {
            Route::OwnUnits => None,
            Route::EtcdUnit => Some(fs::read_to_string(DROP_IN).on("read", DROP_IN)?),
            Route::Kubeadm => Some(Manifest::of(manifest::ETCD)?.text),
        };
        self.record.target_name.clone_from(&etcd.settings.member.name);
        if let Some(list) = &request.etcd_members {
            self.record.targets = members::parse(list)?;
        }
        if self.client.is_some() && self.record.targets.len() != self.record.sources.len() {
            let actual = members::listed(&self.record.sources);
            self.add_problem(format!(
                "--initial-cluster must name one member for each of {actual}"
            ));
        }
        if self.host.route == Route::Kubeadm {
            kubeadm::prepare_for_etcd(&mut self.record, request.patches.as_deref())?;
        } else {
            self.attempt(|rehearsal| rehearsal.check_etcds_unit(etcd));
        }
        let tool = etcd_data::choose_tool(self.host, &self.record.details)?;
        let restored = self.restore_a_snapshot(tool, etcd);
        // The temporary files are removed even if the restore has failed.
        files::remove_scratch(&etcd.data).and(restored)
    }

    fn check_etcds_unit(&mut self, etcd: &Service) -> Result<()> {
        let targets = self.record.targets.clone();
        self.add_problems(etcd_data::obstacles(etcd, &targets));
        let Some(own) = members::named(&targets, &self.record.target_name) else {
            fail!("if etcd's members have other names than metastore's, add --initial-cluster");
        };
        let is_listened = |url: &&String| {
            etcd.settings.listen.peer_urls.iter().any(|listened| {
                url.ends_with(&format!(":{}", listened.port))
                    && url.starts_with("https") == listened.has_tls()
            })
        };
        let has_peers = targets.len() > 1;
        if has_peers && let Some(url) = own.peer_urls.iter().find(|url| !is_listened(url)) {
            self.add_problem(format!(
                "etcd would not listen at {url}; correct its --listen-peer-urls, or add \
                 --initial-cluster to this command"
            ));
        }
        // Core's validation also applies to etcd, because core reads the same files as the same
        // user. Errors in `--initial-cluster` are skipped, because etcd ignores it once it has
        // data.
        let validation = etcd.validate()?;
        let errors =
            validation.errors_of_settings().filter(|error| error.variable != INITIAL_CLUSTER);
        self.add_problems(errors);
        Ok(())
    }

    /// Restores a snapshot of the running metastore with etcd's `tool` as a trial. Also checks that
    /// the data fits into etcd's quota, and that there is disk space for the export.
    fn restore_a_snapshot(&mut self, tool: &str, etcd: &Service) -> Result<()> {
        let is_listed = members::named(&self.record.targets, &self.record.target_name).is_some();
        if !is_listed {
            return Ok(());
        }
        let Some(client) = &self.client else { return Ok(()) };
        etcd.create_directory(&etcd.data)?;
        let snapshot = files::new_scratch(&etcd.data)?.join("snapshot.db");
        let bytes = client.save_snapshot(&snapshot)?;
        etcd_data::restore(tool, &snapshot, etcd, &self.record.targets)?;
        files::remove_scratch(&etcd.data)?;
        say(&format!("Restored a snapshot of {} with {tool}.", words::bytes(bytes)));
        let quota = match etcd.settings.store.quota_backend_bytes {
            0 => ETCD_DEFAULT_QUOTA,
            quota => quota,
        };
        if u64::try_from(quota).is_ok_and(|quota| bytes > quota) {
            self.add_problem(
                "etcd would refuse writes; raise its --quota-backend-bytes above that size",
            );
        }
        // The export writes its file to `/var/lib`, and may also copy the store there.
        Ok(check_space(Path::new("/var/lib"), bytes.saturating_mul(2))?)
    }
}
