"""The modules of tests/soak/run."""
