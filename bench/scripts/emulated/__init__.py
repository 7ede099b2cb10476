"""An emulated disk and an emulated network link."""
