"""The descriptions of the store and of `jobs`, as the tools and the readers of callers use them."""
