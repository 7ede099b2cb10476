"""The modules and helper programs of the commands in bench/."""
