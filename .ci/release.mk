# The targets that .github/workflows/ci.yaml calls. .ci/release describes their variables.
.PHONY: ci dist release-packages release-images release-index release-chart

ci: ## Run all of CI; nothing may be skipped (needs root).
	@if command -v rustup >/dev/null && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then \
	  rustup component add rustfmt clippy; \
	fi
	@.ci/run

dist: ## Build an archive and a .deb in DIST (target/dist); PROGRAMS=directory packs those.
	@.ci/dist/build

release-packages: ## Attach the packages of ARCHES in DIST to the GitHub release of TAG.
	@.ci/release packages

release-images: ## Build the images for this machine's architecture, and push them to REGISTRY.
	@.ci/release images

release-index: ## Publish the images of ARCHES (amd64 arm64) in REGISTRY under the version's tag.
	@.ci/release index

release-chart: ## Push the chart to REGISTRY, with that registry as the default of its images.
	@.ci/release chart
