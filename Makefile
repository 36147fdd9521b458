# The make targets; tests/README.md describes them. Each recipe that compiles sources .ci/env: it names
# the target directory, checks the C++ tools and provides the RocksDB archive.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
MAKEFLAGS += --no-print-directory

# The tests start the real programs from here.
binaries = METASTORE_CORE_BIN="$$CARGO_TARGET_DIR/$(1)/metastore-core" METASTORE_SIDECAR_BIN="$$CARGO_TARGET_DIR/$(1)/metastore-sidecar"

pytest = tests/tools/pytest
# The Python tests that ONLY names, or else all that need not be named (tests/pytest.ini).
selection = $(if $(ONLY),--only "$(ONLY)",-m 'not named')

# Crates outside the workspace: they have dependencies that the programs do not need.
apart = tests/clients/rust tests/fuzz

# The commit of the last release, 0.4.0. Its programs are built once, into the cache.
released = 45409309
cache = $(abspath $(or $(METASTORE_CACHE),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/metastore))
released_dir = $(cache)/released/$(released)
# The core that BEFORE names, or else that of the last release.
before = $(abspath $(or $(BEFORE),$(released_dir)/metastore-core))

.PHONY: help run build test test-pod test-replicas test-chart test-run test-builds test-kubernetes test-cluster test-upgrade
.PHONY: test-migration keep-data test-etcd check verify lint fix sim crashes abuse fuzz bench image tidy
.PHONY: test-rest test-all test-newcomer style build-static test-backups test-standby test-programs keep-backup test-dist
.PHONY: test-hosts test-kubeadm test-platforms chaos test-long test-ageing

help:
	@awk -F ':.*## ' '/^##@ / { printf "\n%s:\n", substr($$0, 5) } \
	  /^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Build and run

run: ## Build, start core on :2379 and the sidecar on :2381 with data in ./data; MEMBERS=3 starts a cluster, OPTIMISED=1 a faster core.
	@if [[ "$(or $(MEMBERS),1)" == 1 ]]; then exec .ci/dev; fi; MEMBERS="$(MEMBERS)" exec .ci/cluster

build: ## Compile the programs, the tests, and an optimised core and sidecar for the long tests.
	@. .ci/env; . tests/framework/scripts/build.sh; build_all

# `build` with our archive of RocksDB, for an image or a package, which has no shared library of it.
build-static:
	@.ci/need cargo c++ libclang flock
	@unset ROCKSDB_LIB_DIR ROCKSDB_STATIC; .ci/choose-rocksdb --own; . .ci/env; . tests/framework/scripts/build.sh; build_all

image: ## Build the images of core, of the sidecar, and of core in etcd's place, with docker, podman or buildah; ARCH=arm64 cross-compiles.
	@version=$$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1); \
	for tool in docker podman buildah none; do "$$tool" info >/dev/null 2>&1 && break; done; \
	[[ $$tool != none ]] || { echo "make image: no docker, podman or buildah works here" >&2; exit 1; }; \
	. .ci/dist/toolchain; context=. suffix=; \
	if [[ $$arch != "$$native_arch" ]]; then \
	  context=$$(mktemp -d) suffix=-prebuilt; trap 'rm -rf "$$context"' EXIT; \
	  .ci/dist/image-context "$$context"; \
	fi; \
	.ci/image-names | while read -r target name; do \
	  "$$tool" build --platform "linux/$$arch" --target "$$target$$suffix" --tag "$$name" --build-arg VERSION="$$version" \
	    --build-arg REVISION="$$(git rev-parse HEAD)" --build-arg CREATED="$$(date -u +%Y-%m-%dT%H:%M:%SZ)" \
	    --file Dockerfile "$$context" </dev/null; \
	done

##@ Check the sources

check: tidy style ## Check layers, format and clippy's lints: the quick check before a commit.

# The same test that `make test` runs, without its dependencies: the answer takes a second.
tidy: ## Check layers, import circles, file sizes and names in documents; count lines of code (seconds).
	@out=$$(mktemp -d); trap 'rm -rf "$$out"' EXIT; \
	CARGO_MANIFEST_DIR="$(CURDIR)/tests/repository" rustc --edition 2024 --test tests/repository/tidy/main.rs -o "$$out/tidy"; \
	RUST_BACKTRACE=0 "$$out/tidy" --quiet

style:
	@.ci/need cargo rustfmt clippy
	cargo fmt --all --check
	@for crate in $(apart); do cargo fmt --manifest-path $$crate/Cargo.toml --check; done
	@echo "step: RocksDB"; . .ci/env; \
	echo "step: clippy"; \
	cargo clippy --workspace --all-targets --locked -- -D warnings

# The docs are for contributors, so they have the private items and may link to them.
lint: style ## Check format, clippy's lints, scripts, licences, the fuzz targets and the Rust docs.
	@.ci/lint
	@echo "step: clippy of the fuzz targets"; . .ci/env; \
	cargo clippy --manifest-path tests/fuzz/Cargo.toml --bins --lib --locked --no-deps -- -D warnings; \
	echo "step: cargo doc"; \
	RUSTDOCFLAGS='-D warnings -A rustdoc::private_intra_doc_links' \
	  cargo doc --workspace --no-deps --document-private-items --locked --keep-going

fix: ## Format the code and apply what clippy and ruff can repair.
	@.ci/need cargo rustfmt clippy
	@. .ci/env; cargo clippy --workspace --all-targets --locked --fix --allow-dirty --allow-staged
	cargo fmt --all
	@.ci/lint --fix
	@for crate in $(apart); do cargo fmt --manifest-path $$crate/Cargo.toml; done
	@# This lock file has core's dependencies, too.
	cargo update --workspace --manifest-path tests/fuzz/Cargo.toml

##@ Run the tiers

test: ## Run the quick tests; ONLY=suite or suite::test instead builds and runs that suite or test, quick or not.
	@tests/run "$${ONLY-}"

test-long: ## Run the second tier, which is all that .ci/run leaves out; PART=faults, ageing, clients, pod or packages runs one part (needs root).
	@tests/framework/scripts/long "$${PART-}"

test-rest: ## Run the tests and seeds that `make test` leaves out, etcd's clients and the page (some need root, Go or Node.js).
	@tests/run "$${ONLY:---rest}"

test-all: ## Run `make test` and `make test-rest`, and count the skipped tests.
	@tests/run "$${ONLY:---all}"

verify: lint test-all ## Run `make lint` and `make test-all`; change no source.

##@ Run one part of a tier

test-run: ## Follow README.md (`make run` with one member and three, a write, Ctrl-C), and the tutorial.
	@$(pytest) tests/repository -v -m gate

test-ageing: build ## Age a quiet and a busy member for SECONDS (540) each, and check that nothing grows; BEFORE names another core, with its sidecar beside it.
	@. .ci/env; \
	export $(call binaries,optimised/debug) $(if $(SECONDS),METASTORE_TESTS_SECONDS=$(SECONDS)); \
	$(if $(BEFORE),METASTORE_CORE_BIN="$(before)" METASTORE_SIDECAR_BIN="$(dir $(before))metastore-sidecar") \
	  cargo test --workspace --locked --test ageing -- --nocapture --ignored --test-threads 1

test-etcd: build ## Run etcd's own tests of clusters, users, TLS, the gateway and locks against core; SAMPLE=1 runs fewer cases (needs Go).
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	echo "step: etcd's own tests"; \
	tests/clients/etcd/run "$$METASTORE_CORE_BIN"

test-programs: build ## Run programs that use etcd against core, such as Patroni, jetcd and CoreDNS; ONLY=a,b selects.
	@. .ci/env; export $(call binaries,optimised/debug); \
	$(pytest) tests/clients/programs -v --only "$(ONLY)"

test-chart: build ## Run every case of the chart's tests: both versions of Helm, and each version of Kubernetes.
	@. .ci/env; export $(call binaries,optimised/debug); \
	$(pytest) tests/kubernetes/chart -q -n 2 --dist worksteal

test-pod: build-static ## Test the chart and its dashboard, and run it on a real Kubernetes node with the debug programs (needs root).
	@. .ci/env; export $(call binaries,optimised/debug); \
	status=0; \
	$(pytest) tests/kubernetes/chart -q -n 2 --dist worksteal -m gate || status=1; \
	$(pytest) tests/kubernetes/dashboard || status=1; \
	$(pytest) tests/kubernetes/pod tests/kubernetes/apiserver -v -m 'not extended' || status=1; \
	exit $$status

test-dist: build-static ## Pack the debug programs, test the archive and the .deb, and replace Debian's etcd on a host with systemd.
	@. .ci/env; export $(call binaries,optimised/debug); \
	$(pytest) tests/packages tests/hosts -v -m 'not extended'

##@ Test deployments beyond the tiers

test-replicas: build-static $(released_dir)/metastore-core ## Run every scenario on the real node, JOBS (3) at a time; ONLY=a,b selects (needs root).
	@. .ci/env; export $(call binaries,optimised/debug); \
	METASTORE_RELEASED_DIR="$(cache)/released" $(pytest) tests/kubernetes/pod -v --jobs=$(or $(JOBS),3) $(selection)

test-kubernetes: ## Run a Kubernetes API server on the pod, and on three members that fail; ONLY=a,b selects (needs root and Go).
	@OPTIMISED=1 $(pytest) tests/kubernetes/apiserver -v -rfEsP --dockerfile $(selection)

test-hosts: build-static $(released_dir)/metastore-migrate ## Follow the manual on Debian hosts with systemd; ONLY=a,b selects scenarios, DEBIAN=trixie a release (needs root).
	@. .ci/env; export $(call binaries,optimised/debug); \
	METASTORE_RELEASED_DIR="$(cache)/released" $(pytest) tests/hosts -v $(selection) $(if $(DEBIAN),--debian "$(DEBIAN)")

test-kubeadm: build-static $(released_dir)/metastore-migrate ## Follow the manual on control plane nodes of kubeadm; ONLY=a,b selects scenarios (needs root, Go and micromamba).
	@. .ci/env; export $(call binaries,optimised/debug); \
	METASTORE_RELEASED_DIR="$(cache)/released" $(pytest) tests/hosts/kubeadm -v -s --only "$(ONLY)"

test-builds: ## Test the builds that users run: the Dockerfile's images, and `cargo install` (needs root).
	@$(pytest) tests/kubernetes/pod -v -m 'not extended' --dockerfile --jobs=4
	@$(pytest) tests/packages/test_images.py -v
	@# A target directory of its own, because cargo builds in another checkout.
	@. .ci/release-env; CARGO_TARGET_DIR="$$CARGO_TARGET_DIR/install" PROFILE=quick $(pytest) tests/packages/test_cargo_install.py -v

test-platforms: build ## Build the packages of both architectures, and run them under qemu-user: an old glibc and processor, and arm64.
	@for arch in amd64 arm64; do ARCH=$$arch .ci/dist/build; done
	@. .ci/env; METASTORE_PACKAGES_DIR="$(or $(DIST),target/dist)" $(pytest) tests/packages/test_platforms.py -v

test-newcomer: ## Build and test new clones from an empty cache, with make and with plain cargo, and print the times.
	@tests/repository/newcomer

##@ Test faults and upgrades beyond the tiers

test-cluster: build ## Start clusters 100 times, kill all members 50 times, and repeat cuts, overload and stalls of all disks.
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	echo "step: 100 first starts"; \
	METASTORE_TESTS_ROUNDS=100 cargo test --workspace --locked --test cluster -- \
	  --nocapture members_on_machines_of_their_own; \
	echo "step: a fight for a lock while 50 leaders are killed"; \
	METASTORE_TESTS_ROUNDS=50 cargo test --workspace --locked --test locks -- --nocapture fight; \
	echo "step: all members killed at once, 50 times"; \
	METASTORE_TESTS_ROUNDS=50 cargo test --workspace --locked --test cluster -- \
	  --nocapture all_members_may_be_killed; \
	echo "step: a member is cut off for 30 and 180 s"; \
	for seconds in 30 180; do METASTORE_TESTS_CUT_SECONDS=$$seconds cargo test --workspace --locked --test cluster -- \
	  --nocapture late_writes; done; \
	echo "step: readiness during a minute of overload"; \
	METASTORE_TESTS_ROUNDS=60 cargo test --workspace --locked --test cluster -- --nocapture overload_makes_no_member_unready; \
	echo "step: the long walk of copies"; \
	.ci/optimised cargo test --workspace --locked --lib -- --ignored copies_lose_no_write_in_three_starts; \
	echo "step: all disks stall for 30 s, ten times"; \
	METASTORE_TESTS_ROUNDS=10 cargo test --workspace --locked --test cluster -- --nocapture outlive_a_stall; \
	echo "step: etcdctl check perf, on three members"; \
	$(pytest) tests/clients/etcdctl --only etcdctl_perf

test-standby: build ## Run the long tests of a standby: ROUNDS (20) kills at both sides, a kill at each step of a take-over, a million deletes, 10,000 leases, etcd 3.5.
	@. .ci/env; \
	export $(call binaries,optimised/debug) METASTORE_TESTS_ROUNDS=$(or $(ROUNDS),20); \
	cargo test --workspace --locked --test standby -- --nocapture --include-ignored --test-threads 1 secured:: ten_thousand million etcd_3_5 any_two_steps

test-backups: build ## Run the long tests of backups: ROUNDS (30) random moments, and five minutes without the object store.
	@. .ci/env; \
	export $(call binaries,optimised/debug) METASTORE_TESTS_ROUNDS=$(or $(ROUNDS),30); \
	cargo test --workspace --locked --test snapshots -- --nocapture --ignored; \
	cargo test --workspace --locked --test storage -- --nocapture checkpoint; \
	cargo test --workspace --locked --test backups -- --nocapture --include-ignored --skip the_programs_write_the_sample

test-upgrade: build $(before) ## Upgrade three members under load from the last release, or from the core that BEFORE names (needs root).
	@. .ci/env; \
	export $(call binaries,optimised/debug) METASTORE_TESTS_BEFORE="$(before)"; \
	cargo test --workspace --locked --test cluster --test standby -- --nocapture --ignored upgrade:: older_release; \
	cargo test --workspace --locked --test memory -- --nocapture --ignored --test-threads 1 upgrade::

test-migration: build ## Kill core ROUNDS (30) times while it migrates old data, and cut its power as often (needs root).
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	METASTORE_TESTS_ROUNDS=$(or $(ROUNDS),30) cargo test --workspace --locked --test formats -- --nocapture during_a_migration

chaos: build $(before) ## Make overlapping faults in random clusters for SECONDS (600); SEED replays one (needs root).
	@. .ci/env; \
	export $(call binaries,optimised/debug) $(if $(SEED),METASTORE_TESTS_SEED=$(SEED)); \
	METASTORE_TESTS_BEFORE="$(before)" METASTORE_TESTS_SECONDS=$(or $(SECONDS),600) \
	  cargo test --workspace --locked --test cluster -- --nocapture --ignored random_setups

sim: ## Simulate SEEDS (10000) lives of a member, of a cluster, and of its backups; a failure says how to replay its seed.
	@. .ci/env; METASTORE_SIM_SEEDS=$(or $(SEEDS),10000) .ci/optimised cargo test --workspace --locked --test simulation; \
	METASTORE_SIM_SEEDS=$(or $(SEEDS),10000) cargo test --workspace --locked --test backup_simulation

crashes: build ## Kill core under load ROUNDS (200) times, and cut its power as often (needs root).
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	METASTORE_TESTS_ROUNDS=$(or $(ROUNDS),200) cargo test --workspace --locked --test recovery -- --nocapture a_killed_member a_power_cut

abuse: build ## Abuse a member of 512 MiB on a volume of 1 GB for SECONDS (1800), at random, then without a user (600; needs root).
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	cargo test --workspace --locked --test deletes -- --nocapture --ignored; \
	METASTORE_TESTS_SECONDS=$(or $(SECONDS),1800) cargo test --workspace --locked --test abuse -- --nocapture random_abuse; \
	METASTORE_TESTS_SECONDS=$(or $(SECONDS),600) cargo test --workspace --locked --test abuse -- --nocapture under_lasting_load

fuzz: ## Fuzz every decoder for SECONDS (60) each; the corpus grows in the cache, a crash says how to replay it.
	@SECONDS_EACH=$(or $(SECONDS),60) tests/fuzz/run

##@ Measure

bench: $(if $(BEFORE),$(before)) ## Measure the programs of `make dist`, beside etcd (needs Go) or beside the core that BEFORE names.
	@programs=$$(.ci/dist/compile --bin metastore-load); \
	export METASTORE_CORE_BIN="$$programs/metastore-core" METASTORE_SIDECAR_BIN="$$programs/metastore-sidecar"; \
	tests/bench/run $(if $(BEFORE),--before "$(BEFORE)") $(if $(WITH_ETCD),--with-etcd) \
	  $(if $(ONLY),--only "$(ONLY)") $(if $(WORK),--work "$(WORK)") $(if $(PLOT),--plot "$(PLOT)")

##@ Record a release for later tests

keep-data: $(before) ## Let the last release write its data directories, its responses and a backup to tests/released.
	@. .ci/env; \
	export METASTORE_TESTS_BEFORE="$(before)" METASTORE_TESTS_COMMIT=$(released); \
	cargo test --workspace --locked --test formats -- --nocapture --ignored keep::; \
	METASTORE_CORE_BIN="$(before)" METASTORE_SIDECAR_BIN="$(dir $(before))metastore-sidecar" \
	  cargo test --workspace --locked --test backups -- --ignored the_programs_write_the_sample

keep-backup: build ## Let the programs write the sample of their newest backup format to tests/released. Only before it is released.
	@. .ci/env; \
	export $(call binaries,optimised/debug); \
	cargo test --workspace --locked --test backups -- --ignored the_programs_write_the_sample

# The last release, built as for the tests, and as for users; the latter is a BEFORE for `make bench`. Only the programs
# stay, because the target directory takes gigabytes.
$(released_dir)/metastore-core $(released_dir)/metastore-migrate: compile = . .ci/release-env; . .ci/env; \
  .ci/optimised cargo build --workspace --locked --bin=metastore-{core,sidecar,migrate} && \
  echo "$$CARGO_TARGET_DIR/optimised/debug"
$(released_dir)/release/metastore-core: compile = .ci/dist/compile
$(released_dir)/metastore-core $(released_dir)/metastore-migrate $(released_dir)/release/metastore-core:
	@echo "step: build the released commit $(released)"
	@git cat-file -e '$(released)^{commit}' || { echo "make: this clone lacks $(released); fetch it, or set BEFORE" >&2; exit 1; }
	@mkdir -p "$(@D)/source"; git archive $(released) | tar -x -C "$(@D)/source"; \
	cd "$(@D)/source"; export CARGO_TARGET_DIR="$(@D)/target"; \
	built=$$($(compile)); \
	mv "$$built"/metastore-{sidecar,migrate,core} "$(@D)"
	@rm -rf "$(@D)/source" "$(@D)/target"

include .ci/release.mk
