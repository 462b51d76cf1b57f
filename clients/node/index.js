"use strict";

const { digest } = require("./lib/digest.js");
const { NoEffect, NotCompleted, Unstorable } = require("./lib/errors.js");
const { Executor } = require("./lib/executor.js");

module.exports = { Executor, NoEffect, NotCompleted, Unstorable, digest };
