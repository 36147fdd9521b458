"""Tests each way to get the programs, outside the checkout. None of the programs is installed into this machine.

`make test-dist` runs the tests without a marker, here and in tests/hosts, on packages of the debug programs. It takes
about 2 minutes, and uses root, Go, mmdebstrap, buildah, micromamba and qemu-user-static.

`make test-builds` runs `test_images` and `test_cargo_install`. Run it after a change to the Dockerfile or a Cargo
profile, and before a release.

`make test-platforms` builds the packages of both architectures, and then runs `test_platforms` in about 10 minutes. It
requires an amd64 machine. Run it before a release.
"""
