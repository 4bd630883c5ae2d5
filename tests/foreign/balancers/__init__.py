"""The command line through load balancers and a tunnel, against a secured cluster."""
