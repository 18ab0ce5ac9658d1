"""The parts of tests/bench/failover. plan, restorable, columns and table are pure."""
