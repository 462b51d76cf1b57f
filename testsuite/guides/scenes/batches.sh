# The scenes of docs/guides/batches.md.
# shellcheck shell=bash

# test_batches.py runs the campaign with its wait.
campaign_does_not_wait() {
    holds_have_ended
    sed -i 's/sleep(60)/sleep(0)/' campaign.py
}
