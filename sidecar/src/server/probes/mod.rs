//! The probe endpoints, whose responses have the same format as etcd's.
//!
//! Each check of a probe has its own path, such as `/readyz/data_corruption`. The parameters
//! `verbose`, `exclude` and `serializable` work as in etcd; `format=json` is an addition.

pub mod handlers;
mod parameters;
mod respond;

pub use handlers::{metrics_route, routes};

#[cfg(test)]
mod tests;
