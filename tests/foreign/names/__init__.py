"""Clusters with host names: slow and silent DNS, new addresses, and an operator who cannot reach the members."""
