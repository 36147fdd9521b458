//! TLS for clients and between members.

mod clients;
mod connections;
mod damaged;
mod formats;
mod hellos;
mod kinds;
mod peers;
mod reload;
mod rotation;
mod settings;
mod validate;
