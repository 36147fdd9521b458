"""etcdctl, the JSON gateway and etcd's client libraries work with core, and see what they see with etcd.

`make test ONLY=clients` runs this folder, except for `programs` and `etcd`, which have make targets of their own. It
requires Go, Rust, Node.js and openssl. To verify the tests themselves, let METASTORE_CORE_BIN name the real etcd:

    METASTORE_CORE_BIN=$(tests/tools/build)/etcd tests/tools/pytest tests/clients --only go,gateway

`make test-etcd` runs etcd's own end-to-end tests, unchanged. `etcd/run` describes them.
"""
