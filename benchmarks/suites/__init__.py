"""The suites that benchmarks/run starts, and the clients that they simulate."""
