//! The ports of this process that have TLS. They are set once, before the first connection: a
//! member calls others and reports its state before it has data, or a context for requests.

use std::sync::{Arc, OnceLock};

use super::port::{Port, Side};

static CLIENT: OnceLock<Arc<Port>> = OnceLock::new();
static PEER: OnceLock<Arc<Port>> = OnceLock::new();

fn place(side: Side) -> &'static OnceLock<Arc<Port>> {
    match side {
        Side::Client => &CLIENT,
        Side::Peer => &PEER,
    }
}

pub fn install(port: Arc<Port>) {
    place(port.side).get_or_init(|| port);
}

/// `None`: the port has no TLS.
pub fn port(side: Side) -> Option<&'static Arc<Port>> {
    place(side).get()
}
