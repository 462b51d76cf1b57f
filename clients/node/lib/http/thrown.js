// Errors that are results, such as a declined card.
//
// An error handler of the whole application runs outside the middleware, which therefore cannot store the rendered response.
// It stores the error's data instead, and a replay passes a plain Error with that data to the same error handler.
"use strict";

const { toPlain } = require("../json.js");
const { Problem } = require("./problem.js");

/** Marks an envelope whose body is the JSON `{ name, message, details }` of an error. */
const ERROR_HEADER = "idemd-error";
/** These properties describe the server, and can hold the credentials of a provider. */
const UNSTORED_DETAILS = ["stack", "cause"];

/** A boolean `expose` is the mark of http-errors. The error of an HTTP client has a `status` too, but it is the provider's. */
function statusOf({ status, expose }) {
  return typeof expose === "boolean" && Number.isInteger(status) && status >= 400 && status <= 599 ? status : undefined;
}

/** Only plain data is a detail. The settings or the request of an HTTP client would contain the provider's credentials. */
function isData(value) {
  try {
    return toPlain(value) !== undefined;
  } catch {
    return false;
  }
}

function toResponse({ error, status, headers }) {
  const details = Object.entries(error).filter(([name, value]) => !UNSTORED_DETAILS.includes(name) && isData(value));
  const data = { name: String(error.name ?? "Error"), message: String(error.message ?? ""), details: Object.fromEntries(details) };
  // An error handler may prefer a status that the handler has set before it failed.
  if (status !== 200) data.responseStatus = status;
  const body = Buffer.from(JSON.stringify(data));
  return { status: error.status, headers: { ...headers, "content-type": "application/json", [ERROR_HEADER]: "1" }, body };
}

/** Returns the `error`, and the `status` and `headers` that the handler had set before it failed. */
function fromResponse({ status, headers: { "content-type": _, ...headers }, body }) {
  try {
    const { name, message, details, responseStatus } = JSON.parse(body);
    const error = new Error(message);
    // http-errors keeps these in the prototype, so they are enumerable only if they are among the details.
    for (const [key, value] of Object.entries({ name, status, statusCode: status, expose: true })) {
      Object.defineProperty(error, key, { value, writable: true, configurable: true });
    }
    return { error: Object.defineProperties(error, Object.getOwnPropertyDescriptors(details)), status: responseStatus, headers };
  } catch {
    throw new Problem("malformedEnvelope");
  }
}

module.exports = { ERROR_HEADER, fromResponse, statusOf, toResponse };
