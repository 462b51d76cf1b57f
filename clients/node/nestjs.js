"use strict";

const { Idempotency, IdempotencyInterceptor } = require("./lib/http/interceptor.js");

module.exports = { Idempotency, IdempotencyInterceptor };
