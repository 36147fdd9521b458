//! Rehearses a move out, which replaces metastore with etcd (see `rehearsal.rs`).

use std::fs;
use std::path::Path;

use metastore_core::disk::volume::check_space;
use metastore_messages::words;
use metastore_settings::Effective;

use super::checks::{require_data_in_use, require_no_export};
use super::rehearsal::{INITIAL_CLUSTER, Rehearsal};
use super::request::Request;
use super::{etcd_data, kubeadm, members};
use crate::failure::{OnPath, Result, fail};
use crate::host::manifest::{self, Manifest};
use crate::host::systemd::{DROP_IN, ETCD, Unit};
use crate::host::{Service, files};
use crate::output::say;
use crate::rules::{Route, Server};

const ETCD_DEFAULT_QUOTA: i64 = 2 << 30;

impl Rehearsal<'_> {
    /// Checks that etcd can start with metastore's data.
    pub(super) fn rehearse_move_out(&mut self, request: &Request) -> Result<()> {
        self.attempt(|_rehearsal| require_no_export());
        self.attempt(|rehearsal| require_data_in_use(rehearsal.host, Server::Metastore));
        // `move-out cancel` puts this text back.
        self.record.details.metastore_configuration = match self.host.route {
            Route::OwnUnits => None,
            Route::EtcdUnit => Some(fs::read_to_string(DROP_IN).on("read", DROP_IN)?),
            Route::Kubeadm => Some(Manifest::of(manifest::ETCD)?.text),
        };
        let etcd = &self.future_etcd(request)?;
        self.record_etcd_members(etcd, request)?;
        self.attempt(|rehearsal| rehearsal.check_etcds_settings(etcd));
        let tool = etcd_data::choose_tool(self.host, &self.record.details)?;
        let restored = self.restore_a_snapshot(tool, etcd);
        // The temporary files are removed even if the restore has failed.
        files::remove_scratch(&etcd.data).and(restored)
    }

    /// Returns the settings with which etcd will start. If etcd takes core's place, they come from
    /// the unit without the drop-in, or from the manifest that kubeadm will write.
    fn future_etcd(&mut self, request: &Request) -> Result<Service> {
        let core = self.host.service(Server::Metastore)?;
        let etcd = match self.host.route {
            Route::OwnUnits => return Service::of_unit(ETCD),
            Route::EtcdUnit => {
                let mut etcd = Service::of(Unit::etcd_without_drop_in()?)?;
                etcd.label = format!("{ETCD} without {DROP_IN}");
                etcd.require_place_of(core, "give that unit the same settings")?;
                etcd
            }
            Route::Kubeadm => {
                kubeadm::prepare_for_etcd(&mut self.record, request.patches.as_deref())?;
                kubeadm::future_etcd(&self.record.details, core)?
            }
        };
        self.note_changed_settings(core, &etcd);
        Ok(etcd)
    }

    /// Adds a note with the settings of `core` that `etcd` will not have.
    fn note_changed_settings(&mut self, core: &Service, etcd: &Service) {
        let is_changed = |own: &&Effective| {
            let mut future = etcd.settings.effective.iter();
            // etcd ignores the settings for its first start, because it has data.
            own.source.is_given()
                && !own.variable.name.starts_with(INITIAL_CLUSTER)
                && !future
                    .any(|it| it.variable.name == own.variable.name && it.text() == own.text())
        };
        let changed = core.settings.effective.iter().filter(is_changed);
        let names: Vec<_> = changed.map(Effective::name).collect();
        if !names.is_empty() {
            let label = &etcd.label;
            self.notes.push(format!("{label} lacks the current value of {}", names.join(", ")));
        }
    }

    /// Records the members of the new etcd cluster. The operator may list them with this command's
    /// own flag `--initial-cluster`.
    fn record_etcd_members(&mut self, etcd: &Service, request: &Request) -> Result<()> {
        self.record.target_name.clone_from(&etcd.settings.member.name);
        if let Some(list) = &request.etcd_members {
            self.record.targets = members::parse(list)?;
        }
        let has_asked_cluster = self.client.is_some();
        if has_asked_cluster && self.record.targets.len() != self.record.sources.len() {
            let actual = members::format_list(&self.record.sources);
            self.add_problem(format!(
                "--initial-cluster must name one member for each of {actual}"
            ));
        }
        Ok(())
    }

    /// Checks that the settings of `etcd` let it start as a member of the new cluster.
    fn check_etcds_settings(&mut self, etcd: &Service) -> Result<()> {
        let targets = self.record.targets.clone();
        self.add_problems(etcd_data::obstacles(etcd, &targets));
        let Some(own) = members::named(&targets, &self.record.target_name) else {
            fail!("if etcd's members have other names than metastore's, add --initial-cluster");
        };
        let has_peers = targets.len() > 1;
        if has_peers
            && let Some(url) = own.peer_urls.iter().find(|url| !listens_for_peers_at(etcd, url))
        {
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
            // etcd's tool can restore the data only for a member in the list.
            return Ok(());
        }
        let Some(client) = &self.client else { return Ok(()) };
        etcd.create_directory(&etcd.data)?;
        let snapshot = files::new_scratch(&etcd.data)?.join("snapshot.db");
        let bytes = client.save_snapshot(&snapshot)?;
        etcd_data::restore(tool, &snapshot, etcd, &self.record.targets)?;
        // The temporary files are removed before the free space is measured below.
        files::remove_scratch(&etcd.data)?;
        say(&format!("Restored a snapshot of {} with {tool}.", words::bytes(bytes)));
        self.record.evidence.can_compare_hashes = !client.may_hash_a_bump()?;
        let quota = match etcd.settings.store.quota_backend_bytes {
            0 => ETCD_DEFAULT_QUOTA,
            quota => quota,
        };
        if u64::try_from(quota).is_ok_and(|quota| bytes > quota) {
            self.add_problem(format!(
                "etcd would refuse writes; raise --quota-backend-bytes in {} above that size",
                etcd.label
            ));
        }
        // The export writes its file to `/var/lib`, and may also copy the store there.
        Ok(check_space(Path::new("/var/lib"), bytes.saturating_mul(2))?)
    }
}

/// Whether one of etcd's `--listen-peer-urls` has the port of `url`, and agrees with it about TLS.
/// The hosts are not compared.
fn listens_for_peers_at(etcd: &Service, url: &str) -> bool {
    etcd.settings.listen.peer_urls.iter().any(|listen_url| {
        url.ends_with(&format!(":{}", listen_url.port))
            && url.starts_with("https") == listen_url.has_tls()
    })
}
