//! Decides which files are brought into the page cache after a start, and in which order.

use std::cmp::Reverse;

use crate::store::columns::Column;

/// Columns that grow with the history, or hold its values. Their newest files are read most.
const GROWING: [Column; 5] =
    [Column::Values, Column::Events, Column::History, Column::Births, Column::Garbage];

/// A table file of RocksDB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    /// It contains a number that grows with each new file.
    pub name: String,
    pub column: String,
    pub bytes: u64,
}

/// The first tables that fit into `bytes_max`: those of the live rows, which every request reads,
/// and then the others, the newest first.
pub(super) fn choose(mut tables: Vec<Table>, bytes_max: u64) -> Vec<Table> {
    tables.sort_by_cached_key(|table| {
        let grows = GROWING.iter().any(|column| column.name() == table.column);
        // A longer name contains a higher number.
        let newest_first = Reverse((table.name.len(), table.name.clone()));
        (grows, newest_first)
    });
    let mut left = bytes_max;
    tables.retain(|table| {
        let fits = table.bytes <= left;
        if fits {
            left -= table.bytes;
        }
        fits
    });
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_rows_come_first_and_then_the_newest_files_that_fit() {
        let tables = [
            ("/999999.sst", Column::Values, 10),
            ("/000007.sst", Column::Latest, 10),
            ("/000008.sst", Column::Values, 10),
            ("/1000000.sst", Column::Events, 10),
        ];
        let chosen = |bytes_max| {
            let tables = tables.map(|(name, column, bytes)| Table {
                name: name.to_owned(),
                column: column.name().to_owned(),
                bytes,
            });
            choose(tables.into(), bytes_max).into_iter().map(|table| table.name).collect::<Vec<_>>()
        };
        assert_eq!(chosen(40), ["/000007.sst", "/1000000.sst", "/999999.sst", "/000008.sst"]);
        assert_eq!(chosen(29), ["/000007.sst", "/1000000.sst"]);
        assert_eq!(chosen(9), [""; 0]);
    }
}
