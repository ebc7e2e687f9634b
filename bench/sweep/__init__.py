"""The processor time of every command and call, at several sizes. docs/internals/benchmarks.md has the method."""
