//! Which member gets the leadership in a transfer, and when a leader transfers it voluntarily.

mod site;
mod successors;
mod traffic;
mod voluntary;
