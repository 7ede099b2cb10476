"""The modules of bench/scaling."""
