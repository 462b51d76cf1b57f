"use strict";

const { storageKey } = require("./lib/http/keys.js");
const { idempotency } = require("./lib/http/middleware.js");
const { keepBody } = require("./lib/http/request.js");

module.exports = { idempotency, keepBody, storageKey };
