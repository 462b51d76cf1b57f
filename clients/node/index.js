"use strict";

const { Executor, NotCompleted, Unstorable } = require("./lib/executor.js");

module.exports = { Executor, NotCompleted, Unstorable };
