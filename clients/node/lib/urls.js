// Parses the URLs of a store. No error quotes a URL, because it can contain a password.
"use strict";

const { InvalidError } = require("./errors.js");

/** An unescaped `/`, `?` or `#` would move a part of the password into the address. */
const SHAPE = /^rediss?:\/\/[^/?#]+(\/\d{0,4})?$/;
/** Errors name the host, and `new URL` would take `host,password=secret` for one. */
const HOST = /^([\w.-]+|\[.+\])$/;

function parseUrl(text, index) {
  try {
    const url = new URL(text);
    if (typeof text === "string" && SHAPE.test(text) && HOST.test(url.hostname)) {
      const [username, password] = [url.username, url.password].map(decodeURIComponent);
      const shared = { isTls: url.protocol === "rediss:", username, password, database: Number(url.pathname.slice(1)) };
      return { address: `${url.hostname}:${url.port || 6379}`, shared };
    }
  } catch {
    // The error of `new URL` contains the URL.
  }
  throw new InvalidError(
    `URL ${index + 1} is not redis[s]://[user:password@]host[:port][/database]; percent-encode the password, or use the option password`,
  );
}

/** Returns `{ addresses, isTls, username, password, database }`. */
function parseUrls(urls) {
  const parsed = [urls].flat().map(parseUrl);
  if (parsed.length === 0) throw new InvalidError("the list of URLs is empty");
  const { shared } = parsed[0];
  const other = parsed.findIndex((url) => Object.keys(shared).some((name) => url.shared[name] !== shared[name]));
  if (other >= 0) throw new InvalidError(`URL ${other + 1} has another scheme, login or database than URL 1`);
  return { addresses: parsed.map(({ address }) => address), ...shared };
}

module.exports = { parseUrls };
