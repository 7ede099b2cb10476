"""The modules of bench/disks, which other commands also use."""
