# The scenes of docs/reference/commands.md.
# shellcheck shell=bash

development_server() { serve 7379 --dev; }
