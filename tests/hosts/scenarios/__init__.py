"""The scenarios for hosts and for Compose. Each module covers one topic of the manual."""
