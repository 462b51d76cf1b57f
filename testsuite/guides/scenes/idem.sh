# The scenes of docs/reference/idem.md.
# shellcheck shell=bash

development_server() { serve 7379 --dev; }
