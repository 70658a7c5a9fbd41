"""The parts of tests/bench/fleet, and the fleets that they measure."""
