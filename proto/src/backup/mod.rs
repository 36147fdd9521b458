//! Backups in an object store: their layout, and how they are written and read.
