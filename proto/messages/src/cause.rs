//! Finds out why a request to core's admin socket has received no response.

use std::error::Error;
use std::io;

/// Returns the innermost cause of an error.
pub fn root<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error.source().map_or(error, root)
}

/// Returns the kind of the I/O error if it shows that the socket file is missing or has no
/// listener. `Some` means that core is not running, because core listens from before it opens its
/// store until it exits.
pub fn nothing_listens(error: &(dyn Error + 'static)) -> Option<io::ErrorKind> {
    let kind = root(error).downcast_ref::<io::Error>()?.kind();
    matches!(kind, io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused).then_some(kind)
}

#[cfg(test)]
mod tests {
    use thiserror::Error as ThisError;

    use super::*;

    #[derive(Debug, ThisError)]
    #[error("outside")]
    struct Outside(#[source] io::Error);

    #[test]
    fn only_a_socket_without_a_listener_means_that_core_does_not_run() {
        use io::ErrorKind::{ConnectionRefused, ConnectionReset, NotFound, PermissionDenied};
        for (kind, has_no_listener) in [
            (NotFound, true),
            (ConnectionRefused, true),
            (ConnectionReset, false),
            (PermissionDenied, false),
        ] {
            let error = Outside(kind.into());
            assert_eq!(nothing_listens(&error), has_no_listener.then_some(kind));
            assert_eq!(root(&error).to_string(), io::Error::from(kind).to_string());
        }
        assert_eq!(nothing_listens(&std::fmt::Error), None);
    }
}
