"""The modules of bench/backlogs."""
