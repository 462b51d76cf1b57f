// The age of an operation, which BEGIN sends as AGE. The server uses it to tell a late retry from a new operation.
//
// An age grows while a call waits and repeats, so a record carries a function `ageMs()` and not a number.
"use strict";

const { isDate } = require("node:util").types;
const { InvalidError } = require("./errors.js");

/** The clock that has stamped an operation can be ahead of this machine's. */
const FUTURE_MS_MAX = 60_000;
/** Unix seconds, mistaken for milliseconds, lie in 1970. */
const EARLIEST_MS = Date.UTC(2001, 0, 1);

/** Whether `time` is a Date or Unix milliseconds, from 2001 to a minute from now. */
function isCreationTime(time) {
  const unixMs = isDate(time) ? time.getTime() : time;
  return typeof unixMs === "number" && unixMs >= EARLIEST_MS && unixMs <= Date.now() + FUTURE_MS_MAX;
}

/** Returns `ageMs()` for the caller's creation time. */
function ageSince(createdAt) {
  if (!isCreationTime(createdAt)) throw new InvalidError("createdAt must be a Date or Unix milliseconds (not seconds), from 2001 to 60 s in the future");
  const createdMs = Number(createdAt);
  return () => Math.max(Math.floor(Date.now() - createdMs), 0);
}

module.exports = { ageSince, isCreationTime };
