// Checks the functions of `idempotent(parser, …, handler)`, and runs them in order, as an Express route does.
//
// A replay runs none of them. Any unknown function before the handler may be an authorization, so it is refused.
"use strict";

const { isGeneratorFunction } = require("node:util").types;

/** A parser has failed before the handler. `cause` is its error. */
class ParserFailure extends Error {}

/** The names of the functions that Express's parsers and multer return. */
const PARSERS = ["jsonParser", "urlencodedParser", "rawParser", "textParser", "multerMiddleware"];
/** These are the errors of Express's parsers and of multer. Any other may come from a function that has read the body and then acted. */
const BODY_ERRORS = /^(entity\.(parse\.failed|verify\.failed|too\.large)|(encoding|charset)\.unsupported|request\.size\.invalid|parameters\.too\.many|querystring\.parse\.rangeError)$/;
/** multer passes these on from its parser, without a type. */
const MULTIPART_ERRORS = /^(Unexpected end of (form|file)|Malformed part header)$/;
/** The codes of zlib and Brotli. */
const DECOMPRESSION_ERRORS = /^(Z_|ERR__ERROR_)/;
const rejectsBody = (error) =>
  error.name === "MulterError" ||
  BODY_ERRORS.test(error.type) ||
  MULTIPART_ERRORS.test(error.message) ||
  (error.status === 400 && DECOMPRESSION_ERRORS.test(error.code));

const USAGE = "wrap parsers and a handler, as in app.post(path, authorize, idempotent(express.json(), handler))";
/** The results of `skippedOnReplay(…)`. */
const skippable = new WeakSet();
/** The results of `idempotent(…)`. */
const layers = new WeakSet();

function refuse(message) {
  throw new TypeError(`idemd: ${message}`);
}

function flatten(functions) {
  const steps = functions.flat(Infinity);
  if (steps.some((step) => typeof step !== "function" || step.length > 3 || isGeneratorFunction(step))) refuse(USAGE);
  if (steps.some((step) => layers.has(step))) refuse("this route has two idempotency layers; remove one idempotent(…)");
  return steps;
}

function skippedOnReplay(...functions) {
  return flatten(functions).map((step) => {
    // Marking the function itself would also admit it on other routes.
    const marked = (req, res, next) => step(req, res, next);
    skippable.add(marked);
    return marked;
  });
}

function checkSteps(functions) {
  const steps = flatten(functions);
  const handler = steps.at(-1);
  if (!handler || PARSERS.includes(handler.name)) refuse(USAGE);
  if (typeof handler.handle === "function") {
    refuse("a replay would skip the middleware of this router or application; apply idempotent(…) to each of its handlers instead");
  }
  const index = steps.slice(0, -1).findIndex((step) => !PARSERS.includes(step.name) && !skippable.has(step));
  if (index >= 0) {
    refuse(
      `a replay would skip function ${index + 1} (${steps[index].name || "anonymous"}) of idempotent(…). ` +
        "Move it before idempotent(…). If it authorizes nothing, you can wrap it in skippedOnReplay(…) instead.",
    );
  }
  return steps;
}

function chain(steps, { isCovered }) {
  return (req, res, done) => {
    const run = async (index) => {
      // Only the function that starts to read the body counts as a parser. Another one may have had an effect.
      const mayParse = isCovered && req.readableFlowing === null;
      let calls = 0;
      const next = (error) => {
        // A second call must not run the handler again, or after the release of the key.
        if (calls++ > 0) return error ? done(error) : undefined;
        if (index === steps.length - 1) return done(error);
        if (!error) return void run(index + 1);
        const isParser = mayParse && req.readableFlowing !== null;
        done(isParser && rejectsBody(error) ? new ParserFailure(error.message, { cause: error }) : error);
      };
      try {
        // After the hold, another request may already have resolved the operation.
        if (isCovered && req.idempotency.signal.aborted) throw new Error("idemd: the handler did not start before the timeout");
        await steps[index](req, res, next);
      } catch (error) {
        next(error || new Error("idemd: the handler failed without a response and without an error"));
      }
    };
    run(0);
  };
}

module.exports = { ParserFailure, USAGE, chain, checkSteps, layers, refuse, skippedOnReplay };
