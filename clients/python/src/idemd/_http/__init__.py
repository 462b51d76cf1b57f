"""The HTTP rules that the ASGI, FastAPI, Django and Flask adapters share.

Storage keys, fingerprints, envelopes and problem documents have the same bytes as those of the Rust layer.
"""
