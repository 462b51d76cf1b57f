"use strict";

const { Executor, NotCompleted } = require("./lib/executor.js");

module.exports = { Executor, NotCompleted };
