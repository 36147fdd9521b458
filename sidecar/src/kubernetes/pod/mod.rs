//! Checks that run only in a pod of a StatefulSet: whether the client port accepts connections at
//! the pod's address, whether the DNS domain is correct, and whether this pod waits for other pods
//! that cannot start because of an old template.

mod advice;
mod watch;

pub use watch::{PodState, PodWatch};
