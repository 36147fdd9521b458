//! Decides which files are brought into the page cache after a start, and in which order.

use std::cmp::Reverse;

use crate::store::columns::Column;

/// Columns that grow with the history, or hold its values. Their newest files are read most.
const GROWING: [Column; 5] =
    [Column::Values, Column::Events, Column::History, Column::Births, Column::Garbage];

/// A table file of RocksDB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    /// The file name. It contains a number that grows with each new file.
    pub name: String,
    pub column: String,
    pub bytes: u64,
}

/// Chooses tables with a total size of at most `bytes_max`, the most useful first. The tables of
/// the live data come first, because every request reads them. The tables of the [`GROWING`]
/// columns follow. Within each group, newer tables come first. A table that does not fit into the
/// remaining space is skipped.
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
