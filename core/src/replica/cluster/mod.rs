//! What a member tracks about the other members. Rules and state only; `replica/step/` drives them.

pub(super) mod behind;
pub(super) mod checksums;
pub(super) mod read_index;
pub(super) mod slow_leader;
pub(super) mod spares;
pub(super) mod successors;
pub(super) mod vacancies;
