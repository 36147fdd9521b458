# The targets that .github/workflows/ci.yaml calls. .ci/release describes their variables.
.PHONY: ci advisories dist release-packages release-images release-index release-chart

##@ CI and releases

ci: ## Run the gate, .ci/run; nothing may be skipped (needs root).
	@if command -v rustup >/dev/null && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then \
	  rustup component add rustfmt clippy; \
	fi
	@.ci/run

advisories: ## Check the Rust dependencies against the RustSec database, which it downloads from GitHub.
	@.ci/lint --advisories

dist: ## Build an archive and a .deb in DIST (target/dist); ARCH=arm64 or amd64 chooses the architecture, PROGRAMS=directory packs those.
	@.ci/dist/build

release-packages: ## Attach the packages of ARCHES in DIST to the GitHub release of TAG.
	@.ci/release packages

release-images: ## Build the images for ARCH (this machine's), and push them to REGISTRY.
	@.ci/release images

release-index: ## Publish the images of ARCHES (amd64 arm64) in REGISTRY under the version's tag.
	@.ci/release index

release-chart: ## Push the chart to REGISTRY, with that registry as the default of its images.
	@.ci/release chart
