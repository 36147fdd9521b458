"""Programs that keep their data in etcd work with core, unchanged.

`make test-programs` runs these tests, and `ONLY=patroni,jetcd` selects some of them. They require micromamba, openssl,
Java and Maven. The script `tools` installs each program into the cache. METASTORE_CORE_BIN may name the real etcd.
"""
