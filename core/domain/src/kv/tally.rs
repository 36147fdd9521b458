//! Counts the operations of a request as etcd does for its metrics `etcd_mvcc_*_total`.
//!
//! etcd counts calls to its storage layer, not requests. A Txn that writes uses two storage
//! transactions: one for its checks and one for its operations.

/// The operations of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// Reads before the first write of a Txn: compares, and the checks of its puts.
    pub checks: u32,
    pub puts: u32,
    /// One for each DeleteRange, and one for each key of a lease that ends.
    pub deletes: u32,
    /// Reads of the version that a put or a delete replaces, if the request needs it.
    pub previous_reads: u32,
    /// Range operations of a Txn. Only the member that responds to the client runs them.
    pub ranges: u32,
}

/// The increments of the four metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OperationCounts {
    pub ranges: u64,
    pub puts: u64,
    pub deletes: u64,
    /// Storage transactions with more than one operation.
    pub txns: u64,
}

impl Tally {
    /// The tally of a Txn that only reads, which uses a single storage transaction.
    pub fn read_only(self) -> Self {
        Self { checks: self.checks + self.ranges, ..Self::default() }
    }
}

impl OperationCounts {
    /// Adds the operations of one request. `responds` says whether this member responds to the
    /// request's client, and therefore runs its Range operations.
    pub fn add(&mut self, tally: Tally, responds: bool) {
        let Tally { checks, puts, deletes, previous_reads, ranges } = tally;
        let [checks, puts, deletes] = [checks, puts, deletes].map(u64::from);
        let reads = u64::from(previous_reads) + if responds { u64::from(ranges) } else { 0 };
        self.ranges += checks + reads;
        self.puts += puts;
        self.deletes += deletes;
        // The checks and the operations are separate storage transactions, and each counts if it
        // has more than one operation.
        self.txns += u64::from(checks > 1) + u64::from(reads + puts + deletes > 1);
    }
}
