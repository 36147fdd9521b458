//! The rows of the table fit its macro and its lists.

use super::*;
use crate::shown::redact_value;

#[test]
fn each_variable_is_found_by_envy_under_its_own_name() {
    for row in TABLE {
        let texts: Texts = envy::prefixed(PREFIX)
            .from_iter([(row.name.to_owned(), "a marker".to_owned())])
            .unwrap();
        let debug = format!("{:?}", Fields::from(texts));
        let field = row.name.trim_start_matches(PREFIX).to_lowercase();
        let text = redact_value(row, "a marker");
        let expected = format!("{field}: Field {{ variable: {row:?}, text: Some({text:?}) }}");
        assert!(debug.contains(&expected), "{field}");
    }
}

#[test]
fn names_are_unique_and_upper_case() {
    for (at, row) in TABLE.iter().enumerate() {
        assert_eq!(row.name, row.name.to_uppercase());
        assert!(row.name.starts_with(PREFIX));
        assert!(!TABLE[..at].iter().any(|other| other.name == row.name), "{}", row.name);
    }
}

#[test]
fn what_may_change_at_run_time_exists() {
    for name in RELOADABLE {
        assert!(Variable::find(name).is_some(), "{name}");
    }
}
