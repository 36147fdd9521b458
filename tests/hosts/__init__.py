"""Runs the manual's procedures on Debian hosts with real systemd.

`make test-hosts` runs all scenarios except those in `kubeadm`. Run it after a change to core/packaging, to core/migrate
or to a page for hosts. `make test-dist` runs the tests without a marker. The scenarios require root, and are skipped
without it. They also use Go, mmdebstrap, buildah and micromamba.

    tests/tools/pytest tests/hosts --only NAME --debian trixie

The hosts run Debian 12, unless `--debian` (or DEBIAN, for make) names another release. PAGES names a directory to read
in place of docs, and METASTORE_PACKAGES_DIR one with packages that are already packed.

`machine` provides the hosts, `manual` the blocks of the pages, and `stage` is what a scenario receives.
"""
