//! Lets a command call a running core: it reads the same settings as that core, and makes a gRPC
//! call to core's admin socket.

use std::error::Error;
use std::future::Future;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::FROM_COMMAND;
use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::{ObserveRequest, ObserveResponse};
use metastore_messages::cause::{nothing_listens, root};
use metastore_messages::socket_path::ShortPath;
use metastore_settings::{Settings, environment};
use tonic::metadata::MetadataValue;
use tonic::transport::{self, Channel, Endpoint};
use tonic::{Request, Response, Status};

/// Reads the settings from this command's environment, which should be the same as core's. Returns
/// `None` if they contain errors. The errors are not printed, because core reports them itself.
pub(crate) fn settings() -> Option<Settings> {
    let read = environment::review(None).into_result();
    read.ok().map(|(settings, _warnings)| settings)
}

/// [`settings`] for a command that cannot do without them.
pub(crate) fn required_settings() -> Result<Settings, Fault> {
    let wrong = "the settings are wrong; run this with the environment of core, and fix what \
                 `metastore-core validate` reports";
    settings().ok_or_else(|| Fault::setting(wrong))
}

/// Why there is no response.
#[derive(Debug)]
pub(crate) enum NoResponse {
    /// No process listens on the socket.
    NotRunning,
    /// The call has failed for another reason. Core may be running, and be slow.
    Unknown(String),
}

impl NoResponse {
    /// The error message for the operator.
    pub(crate) fn into_message(self, socket: &Path) -> String {
        match self {
            Self::NotRunning => format!(
                "no core listens on {}; run this where core runs, with its variables or its \
                 METASTORE_ENV_FILE",
                socket.display()
            ),
            Self::Unknown(why) => why,
        }
    }
}

/// Connects to the Admin service and makes a call. `timeout` limits both steps together.
pub(crate) fn call<T, F>(
    socket: &Path,
    timeout: Duration,
    send: impl FnOnce(AdminClient<Channel>) -> F,
) -> Result<T, NoResponse>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    call_service(socket, timeout, |channel| send(AdminClient::new(channel)))
}

/// Asks for core's state. The name of the `command` is sent along, which tells core that the caller
/// is not its sidecar.
pub(crate) fn observe(
    socket: &Path,
    timeout: Duration,
    command: &'static str,
) -> Result<ObserveResponse, NoResponse> {
    call(socket, timeout, async |mut client| {
        let mut request = Request::new(ObserveRequest::default());
        request.metadata_mut().insert(FROM_COMMAND, MetadataValue::from_static(command));
        client.observe(request).await
    })
}

/// [`call`] for another service of the socket.
pub(crate) fn call_service<T, F>(
    socket: &Path,
    timeout: Duration,
    send: impl FnOnce(Channel) -> F,
) -> Result<T, NoResponse>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| NoResponse::Unknown(format!("no runtime: {error}")))?;
    let result = runtime.block_on(async {
        tokio::time::timeout(timeout, async {
            let channel = connect(socket).await?;
            send(channel).await.map_err(|status| NoResponse::Unknown(describe_failure(&status)))
        })
        .await
    });
    match result {
        Ok(response) => Ok(response?.into_inner()),
        Err(_elapsed) => Err(NoResponse::Unknown(format!("no response within {timeout:?}"))),
    }
}

fn describe_failure(status: &Status) -> String {
    // A status has a source only if it was made from a transport error, and not sent by core.
    if status.source().is_some() {
        return "the connection to core has ended".to_owned();
    }
    status.message().to_owned()
}

async fn connect(socket: &Path) -> Result<Channel, NoResponse> {
    let no_response = |error: transport::Error| match nothing_listens(&error) {
        Some(_kind) => NoResponse::NotRunning,
        None => NoResponse::Unknown(root(&error).to_string()),
    };
    let socket = ShortPath::of(socket).map_err(|error| match error.kind() {
        ErrorKind::NotFound => NoResponse::NotRunning,
        _ => NoResponse::Unknown(error.to_string()),
    })?;
    let endpoint =
        Endpoint::from_shared(format!("unix:{}", socket.path().display())).map_err(no_response)?;
    endpoint.connect().await.map_err(no_response)
}
