# The scenes of docs/reference/options.md.
# shellcheck shell=bash

development_server() { serve 7379 --dev; }
