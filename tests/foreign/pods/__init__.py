"""The manifests of `generate kubernetes` on a real control plane, with stand-ins for what runs on its machines."""
