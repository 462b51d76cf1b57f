// Runs the functions of `idempotent(…)` in order, as an Express route does. It also catches rejections, which Express 4 does not.
"use strict";

const { InvalidError, NoEffect } = require("../errors.js");

const USAGE = "wrap the handlers of a route, as in app.post(path, authorize, idempotent(express.json(), handler))";

/** Express passes the request on for any other argument of `next`. */
const isError = (value) => Boolean(value) && value !== "route" && value !== "router";

/** For other values, Express would pass the request to the next matching route, which is not covered. */
function asError(value) {
  return isError(value) ? value : new Error(`idemd: a callback failed with the value ${String(value) || '""'}; throw an Error instead`);
}

/** An error handler gets the application's own error, and not the mark around it. */
const withoutMark = (error) => (error instanceof NoEffect && isError(error.cause) ? error.cause : error);

/**
 * Returns one middleware function. As in Express, a function with four parameters is an error handler.
 * Before each function, `noteError` gets the error that the function is to render, if any.
 */
function compose(given) {
  const handlers = given.flat(Infinity);
  if (handlers.length === 0 || handlers.some((handler) => typeof handler !== "function")) throw new InvalidError(`idemd: ${USAGE}`);
  return (req, res, done, noteError = () => {}) => {
    const run = async (index, error) => {
      if (index === handlers.length || (error && !isError(error))) return done(error);
      const handler = handlers[index];
      if ((handler.length === 4) !== Boolean(error)) return run(index + 1, error);
      let calls = 0;
      const next = (passed) => {
        if (calls++ === 0) run(index + 1, error && passed === withoutMark(error) ? error : passed);
        // A second call must not run the later handlers again.
        else if (passed) done(passed);
      };
      try {
        // After the hold, another request may already have resolved the operation.
        if (!error && req.idempotency?.signal?.aborted) throw new Error("idemd: the handler did not start before the hold ended");
        noteError(error);
        await (error ? handler(withoutMark(error), req, res, next) : handler(req, res, next));
      } catch (thrown) {
        next(thrown || new Error("idemd: the handler failed without a response and without an error"));
      }
    };
    run(0);
  };
}

module.exports = { USAGE, asError, compose, isError, withoutMark };
