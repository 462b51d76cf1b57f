"use strict";

const { digest } = require("./lib/digest.js");
const { Executor, NotCompleted, Unstorable } = require("./lib/executor.js");

module.exports = { Executor, NotCompleted, Unstorable, digest };
