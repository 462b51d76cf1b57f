# docs/guides/ask-or-repeat.md has the same scenes as worker.md.
# shellcheck shell=bash source-path=SCRIPTDIR
source "${BASH_SOURCE[0]%/*}/worker.sh"
