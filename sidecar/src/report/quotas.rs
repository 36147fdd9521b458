//! Builds the report's table of quotas, each of which limits the keys with one prefix. No I/O.

use metastore_messages::admin::PrefixQuota;
use metastore_messages::words::{bytes, count};

use super::model::Report;
use super::rows::Level;
use super::traffic::{Bar, Line, Table};
use crate::findings::capacity::{is_almost_full, is_full, used_permille};

/// Whether a quota is full or almost full. The table then belongs near the top.
pub fn has_trouble(report: &Report) -> bool {
    report.quotas.iter().any(|quota| level(quota) != Level::Plain)
}

fn level(quota: &PrefixQuota) -> Level {
    if is_full(quota) {
        Level::Bad
    } else if is_almost_full(quota) {
        Level::Warn
    } else {
        Level::Plain
    }
}

/// Returns the table with the full quotas first, or `None` if there are no quotas.
pub fn table(report: &Report) -> Option<Table> {
    let mut quotas: Vec<_> = report.quotas.iter().collect();
    quotas.sort_by_key(|quota| (!is_full(quota), !is_almost_full(quota)));
    (!report.quotas.is_empty()).then(|| Table {
        id: "quotas",
        title: "Quotas",
        caption: "The live keys with each prefix, and the writes that this member has refused. A \
                  trial only counts: nothing was refused.",
        heads: &["prefix", "used", "live", "keys", "refused"],
        lines: quotas.into_iter().map(line).collect(),
        note: "Refused writes are those of this member since core started.".to_owned(),
    })
}

fn line(quota: &PrefixQuota) -> Line {
    let used_of_limit = |used: Option<i64>, limit: Option<i64>, shown: fn(u64) -> String| {
        let used = used.map_or_else(|| "-".to_owned(), |it| shown(it.unsigned_abs()));
        match limit {
            Some(limit) => format!("{used} of {}", shown(limit.unsigned_abs())),
            None => used,
        }
    };
    let live = used_of_limit(quota.used_bytes, quota.limit_bytes, bytes);
    let keys = used_of_limit(quota.used_keys, quota.limit_keys, count);
    let permille = used_permille(quota);
    let refused = count(quota.refused);
    let used = permille.map_or_else(|| "measuring".to_owned(), |it| format!("{} %", it / 10));
    let verb = if quota.is_trial { "would be refused" } else { "refused" };
    Line {
        name: if quota.is_trial {
            format!("{} (trial)", quota.prefix)
        } else {
            quota.prefix.clone()
        },
        level: level(quota),
        phrase: match permille {
            Some(_) => format!("{used} used, {live}, keys: {keys}, {refused} {verb}"),
            None => "not enforced until the prefix is measured".to_owned(),
        },
        bar: permille.map(|it| Bar { solid: it.min(1000) as u16, light: 0 }),
        cells: vec![used, live, keys, refused],
    }
}
