"""The parts of tests/bench/wide."""
