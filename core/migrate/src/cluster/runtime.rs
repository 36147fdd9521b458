//! Builds the Tokio runtime for network calls. It is single-threaded, because each caller blocks on
//! one call at a time.

use tokio::runtime::{Builder, Runtime};

use crate::failure::Result;
use crate::rules::Refusal;

pub(super) fn runtime() -> Result<Runtime> {
    let built = Builder::new_current_thread().enable_all().build();
    built.map_err(|error| Refusal::new(format!("cannot wait for the network: {error}")))
}
