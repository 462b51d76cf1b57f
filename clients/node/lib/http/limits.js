"use strict";

/** The maximum length of each hashed field except the body, and of all stored headers together. */
const FIELD_BYTES_MAX = 8192;
/** The upper bound for the request and response limits. */
const BODY_BYTES_MAX = 1024 * 1024;

module.exports = { BODY_BYTES_MAX, FIELD_BYTES_MAX };
