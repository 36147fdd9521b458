//! Variables of released versions that have no effect any more. Each is a warning, never an error.

/// Each name, and what applies instead.
pub(crate) const RETIRED: &[(&str, &str)] = &[
    (
        "METASTORE_DISK_GUARD",
        "core itself always raises the alarm NOSPACE when the disk is low, and clears it later",
    ),
    (
        "METASTORE_DISK_LOW_FREE",
        "core refuses writes when less than a tenth of the volume is free (this reserve is \
         at least 128MiB and at most 1GiB, but never more than 40 % of the volume); to limit the \
         store earlier, set METASTORE_QUOTA_BACKEND_BYTES or METASTORE_DISK_CAPACITY_BYTES",
    ),
    (
        "METASTORE_DISK_CLEAR_FREE",
        "core clears the alarm NOSPACE when the free space reaches one and a half times the \
         threshold at which it refuses writes",
    ),
    ("METASTORE_DISK_CLEAR_AFTER", "core clears the alarm NOSPACE as soon as there is space again"),
    (
        "METASTORE_DISK_FLOOR_FREE",
        "core keeps the space for deletes free by itself, and frees METASTORE_BALLAST_BYTES when the \
         disk is full",
    ),
];

/// If `name` is a retired variable, returns the description of what applies instead.
pub(crate) fn instead(name: &str) -> Option<&'static str> {
    RETIRED.iter().find(|(retired, _)| *retired == name).map(|(_, instead)| *instead)
}
