apiVersion: v2
name: idemd
description: A durable, replicated idempotency server
version: 0.6.0
# The gateway's preStop hook needs the sleep action.
kubeVersion: ">=1.30.0-0"
