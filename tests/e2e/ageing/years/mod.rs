//! `make test-ageing`: repeats the events of a member's life as fast as they go, and checks that
//! its use of resources stops growing (tests/README.md#ageing).

mod growth;
mod life;
mod pod;
