"use strict";

const { digest } = require("./lib/digest.js");
const { NoEffect, NotCompleted, Unstorable } = require("./lib/errors.js");
const { Executor } = require("./lib/executor.js");
const { MemoryStore } = require("./lib/memory.js");

module.exports = { Executor, MemoryStore, NoEffect, NotCompleted, Unstorable, digest };
