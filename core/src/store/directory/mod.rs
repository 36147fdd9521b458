//! The data directory. [`Name`] lists all files and subdirectories in it.
//!
//! | type | what it does |
//! |---|---|
//! | [`Directory`] | locks the directory, and says which member it belongs to |
//! | [`Stage`] | assembles data in a subdirectory, and swaps it in |
//! | [`Record`] | a small file that is durable or absent: a marker, or the proof that a setting was used |
//! | [`Aside`] | moves a pod's data out of the way |

mod aside;
mod guard;
mod identity_file;
mod incarnation;
mod locked;
mod record;
mod stage;

pub use aside::Aside;
pub use identity_file::{Identity, cluster_id, identity, identity_of_any_format};
pub use incarnation::{Environment, Incarnation, read_incarnation};
pub use locked::{Directory, lock};
pub use metastore_messages::data_dir::Name;
pub use record::Record;
pub(crate) use record::sync;
pub use stage::Stage;
