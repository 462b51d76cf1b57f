// Runs the functions of `idempotent(parser, …, handler)` in order, as an Express route does.
"use strict";

/** A parser has failed before the handler. `cause` is its error. */
class ParserFailure extends Error {}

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

function chain(handlers, { markParserFailures } = {}) {
  const steps = handlers.flat(Infinity);
  if (steps.length === 0 || steps.some((step) => typeof step !== "function" || step.length > 3)) {
    throw new TypeError("idemd: wrap parsers and a handler, as in app.post(path, idempotent(express.json(), handler))");
  }
  return (req, res, done) => {
    const run = async (index) => {
      // Only the function that starts to read the body counts as a parser. Another one may have had an effect.
      let mayParse = markParserFailures && req.readableFlowing === null;
      const next = (error) => {
        const isParser = mayParse && req.readableFlowing !== null;
        mayParse = false;
        if (index === steps.length - 1) done(error);
        else if (!error) run(index + 1);
        else done(isParser && rejectsBody(error) ? new ParserFailure(error.message, { cause: error }) : error);
      };
      try {
        await steps[index](req, res, next);
      } catch (error) {
        next(error || new Error("idemd: the handler failed without a response and without an error"));
      }
    };
    run(0);
  };
}

module.exports = { ParserFailure, chain };
