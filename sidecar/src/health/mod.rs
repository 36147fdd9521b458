//! Decides whether core is alive, ready and healthy.
//!
//! ```text
//!  observer (asks core) ──► observation, with the trend of its responses ──► evaluate ──► verdict
//! ```

pub mod checks;
pub mod evaluate;
mod liveness;
pub mod observation;
pub mod observer;
pub mod response;
pub mod trend;
pub mod verdict;

pub use evaluate::evaluate;
pub use observation::Observation;
pub use observer::Observer;
pub use verdict::{Check, Part, Probe, Reading, Status, Verdict};
