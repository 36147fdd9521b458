//! `make test-ageing`: repeats the events of a member's life as fast as they go, and checks that
//! its use of resources stops growing (tests/README.md#ageing).
//!
//! One member and its sidecar are observed, and neither restarts meanwhile. As root with cgroup v1,
//! the kernel enforces the chart's limits of 512 and 128 MiB; in any case, the test checks the
//! peaks against them. Finally, a start may take twice the CPU time of a young store's or one
//! second, and the backups must verify.
//!
//! A day of a quiet member stands for 24 compactions and 24 clients, and a day of a busy one for
//! 288 and 1,440. Both have one election and 24 backups. The busy member has as many compactions as
//! the store of a Kubernetes cluster, but writes far fewer bytes between them.

mod growth;
mod life;
mod pod;
