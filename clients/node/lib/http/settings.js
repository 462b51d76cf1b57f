// The options of the HTTP adapters. express.d.ts documents each one.
"use strict";

const { validateHeaderName, validateHeaderValue } = require("node:http");
const { InvalidError } = require("../errors.js");
const validate = require("../validate.js");
const { RESERVED_PREFIX, STORED_HEADERS, isStorableName } = require("./envelope.js");
const { KEY_PREFIX } = require("./keys.js");
const { BODY_BYTES_MAX, FIELD_BYTES_MAX } = require("./limits.js");

const HOLD_MS = 120_000;

const DEFAULTS = {
  namespace: undefined,
  principal: undefined,
  scope: undefined,
  keyPrefix: KEY_PREFIX,
  keyHeader: "Idempotency-Key",
  keyRequired: true,
  replayHeaders: [],
  retryForMs: undefined,
  waitMs: 0,
  holdMs: undefined,
  retentionMs: validate.DAY_MS,
  maxRetentionMs: validate.WEEK_MS,
  keepUnresolved: undefined,
  repeatable: false,
  repeatForMs: undefined,
  createdAt: undefined,
  note: undefined,
  resolveAbandoned: undefined,
  storeStatus: () => true,
  noEffectFor: [],
  maxRequestBytes: 64 * 1024,
  maxResponseBytes: 64 * 1024,
  maxInFlight: 1024,
  profile: "standard",
  replayHeader: "Idempotent-Replayed",
  retryAfterSeconds: 1,
  challenge: undefined,
  problemBase: "urn:idem:http:problem:",
  keyRing: undefined,
  keyFile: undefined,
  allowPlaintext: false,
  onOutcome: () => {},
};

/** The value `true` in one of these headers would corrupt a replay. */
const RESERVED_HEADERS = /^(content-.*|idemd-.*|etag|last-modified|connection|transfer-encoding|trailer|location|set-cookie)$/i;

function checkSettings(options) {
  const settings = validate.withDefaults(options, DEFAULTS);
  const { challenge, keyPrefix, replayHeader } = settings;
  validate.bytes("namespace", settings.namespace, FIELD_BYTES_MAX, "pass a stable name for the service");
  for (const name of ["principal", "storeStatus"]) validate.type(name, settings[name], "function");
  for (const name of ["note", "resolveAbandoned"]) if (settings[name] !== undefined) validate.type(name, settings[name], "function");
  for (const name of ["maxRequestBytes", "maxResponseBytes"]) validate.integer(name, settings[name], 1, BODY_BYTES_MAX);
  validate.integer("maxInFlight", settings.maxInFlight, 1, 2 ** 32 - 1);
  validate.integer("retryAfterSeconds", settings.retryAfterSeconds, 0, 2 ** 32 - 1);
  validate.type("problemBase", settings.problemBase, "string");
  if (!["standard", "ietf"].includes(settings.profile)) throw new InvalidError('profile must be "standard" or "ietf"');
  validate.type("keyRequired", settings.keyRequired, "boolean");
  settings.repeatForMs = validate.repeatFor(settings);
  if (settings.keepUnresolved !== undefined) validate.type("keepUnresolved", settings.keepUnresolved, "boolean");
  if (settings.createdAt !== undefined) {
    validate.type("createdAt", settings.createdAt, "function");
    if (settings.keepUnresolved === false) throw new InvalidError("createdAt needs keepUnresolved");
  }
  if (typeof keyPrefix !== "string" || !/^[!-~]{1,128}$/.test(keyPrefix) || /[{}]/.test(keyPrefix)) {
    throw new InvalidError("keyPrefix must be 1 to 128 printable ASCII characters without space, { or }");
  }
  validate.errorClasses(settings.noEffectFor);
  checkHeader("keyHeader", settings.keyHeader);
  if (challenge !== undefined) checkHeader("challenge", "WWW-Authenticate", challenge);
  if (replayHeader !== false) checkHeader("replayHeader", replayHeader);
  if (RESERVED_HEADERS.test(replayHeader)) throw new InvalidError(`replayHeader ${replayHeader} is reserved; choose another name`);
  return {
    ...settings,
    ...validate.times(settings, HOLD_MS, settings.maxRetentionMs),
    scope: scopeFunction(settings.scope),
    replayHeaders: extraNames(settings),
    onOutcome: validate.hook("onOutcome", settings.onOutcome),
  };
}

function scopeFunction(scope) {
  if (typeof scope === "function") {
    validate.type("scope", scope, "function");
    return scope;
  }
  const advice = 'pass a constant such as "default", or a function that returns the tenant';
  if (typeof scope !== "string") throw new InvalidError(`scope must be a string or a function; ${advice}`);
  validate.bytes("scope", scope, FIELD_BYTES_MAX, advice);
  return () => scope;
}

function checkHeader(option, name, value = "") {
  try {
    validateHeaderName(name);
    validateHeaderValue(name, value);
  } catch (cause) {
    throw new InvalidError(`${option} is invalid`, { cause });
  }
}

function extraNames({ replayHeaders, replayHeader }) {
  if (!Array.isArray(replayHeaders)) throw new InvalidError("replayHeaders must be an array of header names");
  const names = replayHeaders.map((given) => {
    checkHeader("replayHeaders", given);
    const name = given.toLowerCase();
    if (isStorableName(name) && !name.startsWith(RESERVED_PREFIX) && name !== (replayHeader && replayHeader.toLowerCase())) return name;
    throw new InvalidError(`the header ${given} cannot be replayed; remove it from replayHeaders`);
  });
  return [...new Set(names)].filter((name) => !STORED_HEADERS.includes(name));
}

module.exports = { checkSettings };
