"""The modules of bench/publish-results."""
