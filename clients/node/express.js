"use strict";

const { keepBody } = require("./lib/http/body.js");
const { storageKey } = require("./lib/http/keys.js");
const { idempotency } = require("./lib/http/middleware.js");

module.exports = { idempotency, keepBody, storageKey };
