# Values of released versions of this chart that have no effect any more, each with its variable. They are accepted.
# NOTES.txt names them, and the sidecar gets the variable, so that its page says what holds instead.
sidecar.disk.guard: METASTORE_DISK_GUARD
sidecar.disk.lowFree: METASTORE_DISK_LOW_FREE
sidecar.disk.clearFree: METASTORE_DISK_CLEAR_FREE
sidecar.disk.clearAfter: METASTORE_DISK_CLEAR_AFTER
sidecar.disk.floorFree: METASTORE_DISK_FLOOR_FREE
