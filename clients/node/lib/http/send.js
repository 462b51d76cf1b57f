// Writes a response to the client. Earlier middleware that has replaced `writeHead`, `write` or `end` sees each response here, and only here.
"use strict";

const { STATUS_CODES } = require("node:http");
const { RESERVED_PREFIX, STORED_HEADERS, hasNoBody } = require("./envelope.js");

/** Throws the response's `error`, if it has one, for the application's error handler. */
function send(res, response, { replayHeader }) {
  // Earlier middleware, such as a request timeout, may have responded.
  if (!res.headersSent) setHead(res, response, replayHeader);
  if (response.error) throw response.error;
  if (!res.headersSent) res.end(response.body);
}

function setHead(res, { outcome, status, message, headers, body, error, isFromHandler }, replayHeader) {
  // The handler started with a copy of all headers, and may have removed some.
  const replaced = isFromHandler ? res.getHeaderNames() : error ? [] : STORED_HEADERS;
  for (const name of replaced) if (!(name in headers)) res.removeHeader(name);
  const omitted = ["content-length", "transfer-encoding", "trailer", replayHeader && replayHeader.toLowerCase()];
  for (const [name, value] of Object.entries(headers)) {
    if (!omitted.includes(name) && !name.startsWith(RESERVED_PREFIX)) res.setHeader(name, value);
  }
  if (replayHeader && (outcome === "replayed" || outcome === "resolved")) res.setHeader(replayHeader, "true");
  if (status !== undefined) res.statusCode = status;
  if (message && message !== STATUS_CODES[status]) res.statusMessage = message;
  // Otherwise Node computes the length, which stays correct when a filter changes the body.
  const hasLength = "content-length" in headers || res.hasHeader("content-length");
  if (!error && hasLength && !hasNoBody(status)) res.setHeader("content-length", body.length);
}

module.exports = { send };
