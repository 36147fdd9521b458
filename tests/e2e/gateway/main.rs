//! The JSON gateway, through a real core. `security` has its tokens, its TLS and its published
//! holes, and `tests/clients/gateway` compares its answers with etcd's.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod calls;
mod limits;
mod pages;
mod streams;
mod websocket;
