//! What a member tracks about the other members. These modules contain only state and rules; the
//! code in `replica/step/` calls them and acts on the results.

pub(super) mod behind;
pub(super) mod checksums;
pub(super) mod consistency_check;
pub(super) mod read_index;
pub(super) mod slow_leader;
pub(super) mod spares;
pub(super) mod successors;
pub(super) mod vacancies;
