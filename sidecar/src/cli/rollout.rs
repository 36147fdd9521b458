//! `metastore-sidecar rollout`: runs the rollout controller, which replaces the outdated pods of a
//! StatefulSet without losing the quorum, until a signal stops it.

use std::net::{Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;

use metastore_settings::{Settings, environment};
use tokio::sync::watch;
use tracing::error;

use crate::cli::app::tasks::Stop;
use crate::cli::app::telemetry;
use crate::cli::arguments::Rollout;
use crate::cli::process::{EXIT_SOFTWARE, EXIT_UNAVAILABLE, refuse, runtime};
use crate::kubernetes::api::Api;
use crate::kubernetes::rollout::{Controller, Progress, router};
use crate::server::listen;
use crate::server::serve::{CONNECTIONS_MAX, serve};

pub fn execute(arguments: Rollout) -> ExitCode {
    let settings = environment::review(None).settings;
    let Some(api) =
        Api::find(arguments.kubernetes_url.clone(), arguments.service_account_dir.clone())
    else {
        return refuse("KUBERNETES_SERVICE_HOST is not set: run this command in a pod\n");
    };
    let (_verbosity, _writer) = telemetry::start(&settings.log);
    runtime().and_then(|runtime| runtime.block_on(run(arguments, api, &settings))).unwrap_or_else(
        |error| {
            error!(%error, "the rollout controller cannot start");
            ExitCode::from(EXIT_SOFTWARE)
        },
    )
}

async fn run(arguments: Rollout, api: Api, settings: &Settings) -> std::io::Result<ExitCode> {
    let Rollout { stateful_set, port, template, .. } = arguments;
    let mut stop = Stop::new()?;
    let address = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
    let listener = match listen::bind(address, &settings.listen) {
        Ok(listener) => Arc::new(listener),
        Err(error) => {
            error!(%address, %error, "the rollout controller cannot listen; change --port");
            return Ok(ExitCode::from(EXIT_UNAVAILABLE));
        }
    };
    let (publish, progress) = watch::channel(Progress::default());
    tokio::select! {
        () = Controller { api, stateful_set, template, publish }.run() => {}
        () = serve(listener, router(progress), CONNECTIONS_MAX) => {}
        () = stop.signalled() => {}
    }
    Ok(ExitCode::SUCCESS)
}
