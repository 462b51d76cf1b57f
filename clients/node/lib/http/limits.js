"use strict";

/** The maximum length of each hashed field except the body, and of all stored headers together. */
const FIELD_BYTES_MAX = 8192;
/** The upper bound for the request and response limits. */
const BODY_BYTES_MAX = 1024 * 1024;
/** How long a client waits for each callback of the application, and for COMPLETE. */
const WAIT_MS = 30_000;

module.exports = { BODY_BYTES_MAX, FIELD_BYTES_MAX, WAIT_MS };
