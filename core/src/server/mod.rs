//! The process: it opens the data, starts the threads, and stops them in reverse order.
//!
//! The paths below are relative to this folder or, for other modules, to `core/src` or `core`.
//!
//! | thread | file | purpose |
//! |---|---|---|
//! | main | `run.rs`, `net/listener.rs` | starts and stops the others, accepts client connections, samples their rates, waits for signals |
//! | `serve-N` | `net/serving_thread.rs` | serves its share of the connections for gRPC and the JSON gateway |
//! | `http` | `net/serving_thread.rs` | serves probes, metrics and other plain HTTP |
//! | `consensus` | `consensus/thread.rs`, `events.rs` | drives raft: appends to the log, applies small groups of committed entries if the cluster has one member, and returns the results; logs changes of leader and members |
//! | `apply` | `consensus/apply.rs` | applies all other groups of committed entries |
//! | `prefetch` | `consensus/prefetch.rs` | reads in advance the rows that the next large group needs |
//! | `read-ahead` | `store/engine/read_ahead.rs` | brings the next values of a list or a watch into the page cache; 16 threads |
//! | `log-sync` | `raft/log/files/syncer.rs` | syncs the log; four threads, of which a fast disk uses one |
//! | `log-retire` | `raft/log/files/retirer.rs` | removes old files of the log |
//! | `log output` | `cli/log/outputs.rs` | writes log lines; one thread for each output |
//! | `admin` | `admin.rs` | serves the admin socket, also while the store is being opened |
//! | `peers` | `peers.rs`, `peer_port.rs` | serves the port for other members, and keeps a connection to each; up to four share that work on a large machine |
//! | `tls-client`, `tls-peer` | `net/tls.rs`, `net/handshake.rs` | accept the connections of a port with TLS, and perform their handshakes |
//! | `reload-client`, `reload-peer` | `net/tls.rs` | read the TLS files of a port again, and close the connections that the new files no longer allow |
//! | `bcrypt` | `api/auth/hashers.rs` | hashes passwords at a low priority; one thread for each two processors, at most 4 |
//! | `upkeep` | `maintenance/upkeep.rs` | each second: measures the disk, flushes the store, allows log truncation |
//! | `reclaim` | `maintenance/reclaim.rs` | frees the disk space of compacted history |
//! | `warm` | `maintenance/warm.rs` | reads the store's files into the page cache after a start, and then ends |
//! | `trim` | `freed_memory.rs` | returns freed memory to the system |
//! | `usage` | `maintenance/usage.rs` | scans the store for the key prefixes that use the most space |
//! | `standby` | `standby/thread.rs` | only in a standby, which is a live copy of another cluster (its source): measures the lag, and on the leader copies the source and takes over |
//! | `traces` | `maintenance/traces.rs` | sends traces to a collector |
//! | `files` | `api/peer/snapshot.rs` | sends a snapshot to another member; one thread for each transfer |
//! | `snapshot` | `api/etcd/snapshot.rs` | sorts the rows and writes an etcd file for a client; one thread for each stream |
//! | `checkpoint` | `api/admin/checkpoints.rs` | hashes a checkpoint, and holds it while the sidecar uploads it; one thread for each |
//! | `verify` | `cluster/block_check.rs` | reads every block of the store or of a snapshot; one thread for each check |
//! | `object-store-ask` | `cluster/force.rs` | lists the backups before a forced recovery |
//! | `lookup` | `rpc/names.rs` | looks up the name of another member; one thread for each look-up |
//!
//! Runtimes also have pools of threads for work that blocks, such as a long read (`threads.rs`).
//!
//! # A start, in this order
//!
//! | step | file | exit code if it fails |
//! |---|---|---|
//! | binds the client port and the metrics URLs, without listening | `net/listener.rs` | 69 if the port stays taken for 2 s |
//! | takes the data directory | `store/directory/locked.rs` | 69 if it is in use, 65 if it is another program's |
//! | reads the certificates and keys of TLS | `net/tls.rs` | 64 |
//! | starts the admin socket: from here on the sidecar can call core | `admin.rs` | 69 |
//! | performs the steps that `domain/src/cluster/start/rules.rs` selects, mainly these: | `start/steps.rs` | |
//! | … in a pod whose data is unusable: moves the data to a subdirectory | `pod/rejoin.rs` | 74 |
//! | … migrates data of storage format 1 | `format1/steps.rs` | 65 if the data is damaged, 74 without the space |
//! | … without data, with METASTORE_DISCOVERY_SRV: asks DNS for the first members | `net/srv.rs` | 69 without records, 64 without a record for this member |
//! | … with other members: binds the peer port, and serves it | `peers.rs`, `peer_port.rs` | 69 if the port stays taken for 2 s |
//! | … with restored data: waits for the other members, and adds them to the member list | `cluster/restored.rs` | 65 if the restore has not finished |
//! | … without data: joins the other members, or agrees with them on the first members | `cluster/join.rs`, `cluster/bootstrap.rs` | waits |
//! | … without data, with METASTORE_RESTORE_FROM or METASTORE_FOLLOW: restores, or waits for the first member | `start/restores.rs` | waits |
//! | … with data that is damaged or differs from the cluster's: fetches a snapshot | `cluster/resync.rs`, `cluster/repair.rs` | waits |
//! | … measures how fast the disk syncs, and installs a complete snapshot | `disk/write_probe.rs`, `snapshot_install.rs` | 74 |
//! | … in a forced recovery: removes the other members, and records that | `cluster/force.rs` | 65 if this member was removed |
//! | … opens the store and the log, or creates them for a new cluster | `open.rs` | 65 if the data is damaged or from a newer release |
//! | starts the threads, and serves the metrics URLs | `running.rs` | 71 |
//! | applies the entries of the log whose changes were not flushed | `consensus/thread.rs` | as for any fault |
//! | waits for a leader, and proposes the member's name and URLs, if they are new | `cluster/publishing.rs` | 74 |
//! | with METASTORE_ROOT_PASSWORD and without the user root: adds that user, and enables auth | `cluster/root.rs` | waits |
//! | listens for clients, and tells systemd | `net/listener.rs`, `net/systemd.rs` | 69 |
//!
//! # A stop
//!
//! Core transfers the leadership if it leads, accepts no more connections, and gives the requests
//! under way `METASTORE_SHUTDOWN_GRACE` to finish. Then the thread `consensus` ends, and the store
//! is flushed, so that the next start has nothing to apply.
//!
//! After a fault (an error that stops the member), core skips these steps and exits with the
//! fault's exit code. It also exits at once if it is stopped before its data is open.

mod admin;
mod cluster;
mod consensus;
mod events;
mod freed_memory;
mod in_use;
mod limits;
mod log_commands;
mod maintenance;
mod net;
mod open;
mod open_files;
mod peer_port;
mod peers;
mod pod;
mod run;
mod running;
mod signals;
mod snapshot_install;
mod standby;
mod start;
mod threads;

pub use net::authority::rewriter::Rewriter;
pub use run::run;
pub use signals::on_stop_signal;
pub use standby::{DataRole, FollowFindings, follow_findings};
pub use start::explain::{explain_start, start_warnings};
