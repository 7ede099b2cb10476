"""The modules of bench/slow-node."""
