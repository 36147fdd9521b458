"""Runs the chart on a real Kubernetes node, which pytest starts and removes. The node requires root.

    tests/tools/pytest tests/kubernetes/pod --only evict,install@metastore --logs=DIRECTORY

The images contain the programs beside METASTORE_CORE_BIN, which must not need a shared library of RocksDB
(`make build-static`). With `--dockerfile`, the Dockerfile compiles the programs instead (`make test-builds`).

The tests without a marker (`make test-pod`) disturb one pod, and take three members with TLS and users through a wrong
image, a killed leader and a deleted claim. `make test-replicas` also runs the extended ones.

Each test gets a release `at` that is not installed yet, and disturbs it in steps. Five clients write through the
Service, 200 times a second to three members and 50 times a second to one. A step ends when exactly the wanted pods are
ready and are the members of the first cluster. After the last step, each member must have every acknowledged write.

Waits are reported in a table and are never asserted. "Start to ready" is the longest time from a start of core's
container until its pod was ready. `--jobs=1` gives the shortest waits.

METASTORE_POD_REAL=1 uses the chart's own timeouts where tests shorten them, which takes some minutes more.
"""
