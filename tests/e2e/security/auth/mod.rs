//! Users, roles and tokens.

mod audit;
mod first_start;
mod jwt;
mod keys;
mod limits;
mod locks;
mod logins;
mod matrix;
mod members;
mod restarts;
mod secrets;
mod service;
mod streams;
mod tokens;
