//! Reads the table, and waits until the probes of a sidecar answer as in one of its rows.

use std::time::Duration;

use metastore_tests::checkout;
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::Sidecar;

/// The time until all probes show a situation.
const LIMIT: Duration = Duration::from_secs(40);
/// The time for which the probes must stay so.
const SPAN: Duration = Duration::from_millis(1_500);

const TABLE: &str = include_str!("responses.md");
const PATHS: [&str; 4] = ["/startup", "/liveness", "/readiness", "/health"];

/// The rows of a page's table of responses, without its head.
fn rows(page: &str) -> impl Iterator<Item = &str> {
    let table = page.lines().skip_while(|line| !line.starts_with("| scenario |"));
    table.skip(2).take_while(|line| line.starts_with('|'))
}

/// The status and a part of the body for each path.
#[derive(Debug)]
struct Row {
    expected: Vec<(u16, String)>,
}

impl Row {
    fn find(scenario: &str) -> Self {
        let line = rows(TABLE).find(|line| line.starts_with(&format!("| {scenario} |")));
        let line = line.unwrap_or_else(|| panic!("responses.md has no row {scenario:?}"));
        let cells = line.trim_matches('|').split('|').skip(1).map(str::trim);
        let expected = cells.map(|cell| {
            let (status, reason) = cell.split_once(' ').unwrap_or((cell, ""));
            (status.parse().expect("a status"), reason.to_owned())
        });
        Self { expected: expected.collect() }
    }

    /// The first response that differs from the row.
    async fn contradiction(&self, sidecar: &Sidecar) -> Option<String> {
        for (path, (status, reason)) in PATHS.iter().zip(&self.expected) {
            let response = sidecar.probe(path).await;
            if response.status != *status || !response.body.contains(reason) {
                return Some(format!("{path}: {} {}", response.status, response.body));
            }
        }
        None
    }
}

/// Waits until the probes answer as in the row, and checks that they stay so.
pub(crate) async fn check(scenario: &str, sidecar: &Sidecar) {
    reached(scenario, sidecar).await;
    let row = Row::find(scenario);
    throughout(scenario, SPAN, async || row.contradiction(sidecar).await.is_none()).await;
}

/// Waits until the probes answer as in the row.
pub(crate) async fn reached(scenario: &str, sidecar: &Sidecar) {
    let row = Row::find(scenario);
    let mut shown = String::new();
    eventually(scenario, LIMIT, async || {
        let contradiction = row.contradiction(sidecar).await;
        if let Some(text) = &contradiction
            && *text != shown
        {
            shown.clone_from(text);
            eprintln!("{scenario}: not yet, {shown}");
        }
        contradiction.is_none().then_some(())
    })
    .await;
    eprintln!("{scenario}: {:?}", row.expected);
}

#[test]
fn every_row_has_a_test() {
    let tests = [include_str!("real.rs"), include_str!("fake_core.rs")].concat();
    for row in rows(TABLE) {
        let scenario = row.split('|').nth(1).unwrap().trim();
        assert!(tests.contains(&format!("(\"{scenario}\"")), "no test drives {scenario:?}");
    }
}

#[test]
fn the_manual_shows_only_tested_rows() {
    let page = std::fs::read_to_string(checkout::path("docs/operations/probes.md")).unwrap();
    assert!(rows(&page).next().is_some(), "the page has no table of responses");
    for row in rows(&page) {
        assert!(rows(TABLE).any(|tested| tested == row), "responses.md lacks {row}");
    }
}
