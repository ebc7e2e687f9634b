"""The parts of trips.py. `proxy`, `cluster`, `client` and `lua` are shared; each other module prints tables."""
