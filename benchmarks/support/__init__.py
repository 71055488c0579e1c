"""What the benchmarks use: workloads, server set-ups, measuring tools, and the storage and reports of results."""
