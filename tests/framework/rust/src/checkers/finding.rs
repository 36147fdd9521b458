//! The result of a checker.

use std::fmt::{Debug, Display};

/// A property that did not hold.
#[derive(Debug, Clone)]
pub struct Finding(pub String);

pub type Verdict<T = ()> = Result<T, Finding>;

pub fn require(holds: bool, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Finding(what())) }
}

/// `what` becomes text only if the values differ: that takes longer than to compare them.
pub fn same<T: PartialEq + Debug>(what: impl Display, got: &T, wanted: &T) -> Verdict {
    require(got == wanted, || format!("{what}:\n     got {got:?}\n  wanted {wanted:?}"))
}
