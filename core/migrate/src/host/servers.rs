//! Finds out whether etcd or metastore runs on this host, and stops and starts them.
//!
//! The [`Route`] determines how metastore's server, *core*, runs: in its *own units* (the systemd
//! units [`CORE`] and [`SIDECAR`]), in `etcd.service` through a drop-in, or in kubeadm's static Pod
//! for etcd.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::files::{OLD_MEMBER, has_database, has_store};
use super::manifest::{self, Manifest};
use super::pods;
use super::service::Service;
use super::systemd::{self, CORE, DROP_IN, ETCD, SIDECAR, Unit, systemctl};
use crate::failure::{Result, fail};
use crate::rules::{Local, Record, Route, Server};

/// The servers of this host. The settings of each are read once, when they are first needed.
pub(crate) struct Host {
    pub route: Route,
    /// Core's container image, if the record of the migration names one.
    image: Option<String>,
    /// The settings in etcd's unit or manifest, whichever server runs there.
    etcd_service: OnceCell<Result<Service>>,
    /// The settings in core's own unit.
    own_service: OnceCell<Result<Service>>,
}

impl Host {
    pub(crate) fn new(route: Route, image: Option<String>) -> Self {
        Self { route, image, etcd_service: OnceCell::new(), own_service: OnceCell::new() }
    }

    /// Determines the route. The record decides while a migration is under way. Otherwise the state
    /// of the host takes precedence, because a host can also be migrated without this program.
    pub(crate) fn detect(record: Option<&Record>) -> Self {
        let image = record.and_then(|record| record.details.image.clone());
        if let Some(record) = record.filter(|record| record.is_under_way()) {
            return Self::new(record.route, image);
        }
        let own_units_host = Self::new(Route::OwnUnits, image.clone());
        // If systemd cannot be asked, metastore is assumed not to run in its own units.
        let own_units_state = own_units_host.state_of(Server::Metastore).unwrap_or_default();
        // A running server is the strongest evidence. A drop-in then outweighs data that is merely
        // present in the directory of the own units.
        if own_units_state.runs {
            own_units_host
        } else if Path::new(DROP_IN).exists() {
            Self::new(Route::EtcdUnit, image)
        } else if own_units_state.has_data {
            own_units_host
        } else if manifest::path(manifest::ETCD).is_some() {
            Self::new(Route::Kubeadm, image)
        } else if let Some(record) = record {
            Self::new(record.route, image)
        } else {
            own_units_host
        }
    }

    /// The settings of a server. etcd and metastore share one unit or manifest, unless metastore
    /// runs in its own units. In that case the sidecar's unit must also be installed.
    pub(crate) fn service(&self, server: Server) -> Result<&Service> {
        let read = match (self.route, server) {
            (Route::OwnUnits, Server::Metastore) => self.own_service.get_or_init(|| {
                let _installed = Unit::read(SIDECAR)?;
                Service::of_unit(CORE)
            }),
            (Route::Kubeadm, _) => self
                .etcd_service
                .get_or_init(|| Service::of_manifest(&Manifest::of(manifest::ETCD)?)),
            (Route::OwnUnits, Server::Etcd) | (Route::EtcdUnit, _) => {
                self.etcd_service.get_or_init(|| Service::of_unit(ETCD))
            }
        };
        read.as_ref().map_err(Clone::clone)
    }

    /// The readable settings of etcd and of metastore, in that order. The other members may accept
    /// the certificates of either.
    pub(crate) fn services(&self) -> Vec<&Service> {
        let both = [Server::Etcd, Server::Metastore].into_iter();
        both.filter_map(|server| self.service(server).ok()).collect()
    }

    /// Whether a manifest runs core rather than etcd. An image with an unknown name counts as core
    /// if the manifest is the active one, and the data directory contains metastore's store.
    pub(crate) fn runs_core(&self, manifest: &Manifest) -> bool {
        let image = &manifest.container.image;
        let name = image.rsplit('/').next().unwrap_or_default();
        if self.image.as_ref() == Some(image) || name.contains("metastore") {
            return true;
        }
        let has_data =
            self.service(Server::Metastore).is_ok_and(|service| has_store(&service.data));
        has_data && manifest.path == manifest::active_path(manifest::ETCD)
    }

    /// The state of a server on this host. If its settings cannot be read, it counts as having no
    /// data.
    pub(crate) fn state_of(&self, server: Server) -> Result<Local> {
        let has_data = self.has_data(server);
        // Without metastore's own units, both servers share a unit or Pod, and one occupies it.
        if self.route != Route::OwnUnits && self.occupant()? != server {
            return Ok(Local { runs: false, may_start: false, has_data });
        }
        let (runs, may_start) = match self.unit_of(server) {
            Some(unit) => (systemd::is_running(unit)?, !systemd::is_blocked(unit)),
            None => {
                (pods::is_running(manifest::ETCD)?, manifest::active_path(manifest::ETCD).exists())
            }
        };
        Ok(Local { runs, may_start, has_data })
    }

    /// The units in which the servers run.
    pub(crate) fn units(&self) -> BTreeSet<&'static str> {
        [Server::Etcd, Server::Metastore].into_iter().filter_map(|it| self.unit_of(it)).collect()
    }

    /// The unit in which a server runs, or `None` for a static Pod.
    fn unit_of(&self, server: Server) -> Option<&'static str> {
        match (self.route, server) {
            (Route::OwnUnits, Server::Metastore) => Some(CORE),
            (Route::OwnUnits, Server::Etcd) | (Route::EtcdUnit, _) => Some(ETCD),
            (Route::Kubeadm, _) => None,
        }
    }

    pub(crate) fn has_data(&self, server: Server) -> bool {
        let Ok(service) = self.service(server) else { return false };
        match server {
            Server::Metastore => has_store(&service.data),
            Server::Etcd => {
                // If both servers use one data directory, etcd's `member` may have been renamed.
                let shares_directory = self.route != Route::OwnUnits;
                has_database(&service.member_directory())
                    || (shares_directory && has_database(&service.data.join(OLD_MEMBER)))
            }
        }
    }

    /// The server that runs on this host. If both run, it is metastore.
    pub(crate) fn running_server(&self) -> Result<Option<Server>> {
        for server in [Server::Metastore, Server::Etcd] {
            if self.state_of(server)?.runs {
                return Ok(Some(server));
            }
        }
        Ok(None)
    }

    /// The server that runs, or would run, in etcd's unit or Pod.
    fn occupant(&self) -> Result<Server> {
        let is_core = if self.route == Route::Kubeadm {
            self.runs_core(&Manifest::of(manifest::ETCD)?)
        } else {
            is_core_in_etcd_unit()?
        };
        Ok(if is_core { Server::Metastore } else { Server::Etcd })
    }

    /// Stops a server. Nothing starts it again, except for [`Self::start`].
    pub(crate) fn stop(&self, server: Server) -> Result<()> {
        let Some(unit) = self.unit_of(server) else { return pods::stop(manifest::ETCD) };
        systemd::block(unit)?;
        if self.route == Route::EtcdUnit {
            return systemctl(&["stop", unit]);
        }
        let units: &[&str] = if unit == CORE { &[SIDECAR, CORE] } else { &[ETCD] };
        for unit in units {
            if systemd::is_loaded(unit)? {
                systemctl(&["disable", "--now", unit])?;
            }
        }
        Ok(())
    }

    /// Stops metastore without writing any file. On a kubeadm node that is impossible, so it does
    /// nothing and returns `false`.
    pub(crate) fn stop_metastore_until_next_boot(&self) -> Result<bool> {
        match self.route {
            Route::OwnUnits => systemctl(&["stop", SIDECAR, CORE])?,
            Route::EtcdUnit => systemctl(&["stop", ETCD])?,
            Route::Kubeadm => return Ok(false),
        }
        Ok(true)
    }

    /// Starts a server. It does not wait for readiness, which requires the other members.
    pub(crate) fn start(&self, server: Server) -> Result<()> {
        let Some(unit) = self.unit_of(server) else { return pods::start(manifest::ETCD) };
        // The drop-ins of the operator may name another program than the switch has.
        Unit::read(unit)?.require(server)?;
        systemd::release(unit)?;
        match (self.route, server) {
            (Route::OwnUnits, Server::Metastore) => {
                systemctl(&["enable", "--now", "--no-block", CORE, SIDECAR])
            }
            (Route::OwnUnits, Server::Etcd) => systemctl(&["enable", "--now", "--no-block", ETCD]),
            _ => systemctl(&["start", "--no-block", ETCD]),
        }
    }

    /// Fails if the server's unit has exited since it was started. A static Pod is not checked.
    pub(crate) fn require_running(&self, server: Server) -> Result<()> {
        let Some(unit) = self.unit_of(server) else { return Ok(()) };
        if !systemd::is_running(unit)? {
            fail!(
                "{server} has exited with status {}; read `journalctl --unit {unit}`, correct the \
                 cause, and repeat the command",
                systemd::property(unit, "ExecMainStatus")?
            );
        }
        Ok(())
    }
}

/// Whether `etcd.service` runs core, or would run it. The running program takes precedence over the
/// drop-in, because the drop-in may have been written while etcd was still running.
fn is_core_in_etcd_unit() -> Result<bool> {
    let pid = systemd::property(ETCD, "MainPID")?;
    Ok(match fs::read_link(format!("/proc/{pid}/exe")) {
        Ok(program) if program.to_string_lossy().contains("metastore-core") => true,
        Ok(program) if program.to_string_lossy().contains("etcd") => false,
        _ => Path::new(DROP_IN).exists(),
    })
}
