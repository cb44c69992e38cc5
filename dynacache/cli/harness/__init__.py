"""Local clusters of real processes, with workloads and a checker. Shared by the demo, the benchmarks and the tests."""
