// This file imports no Express types, because a symlinked package cannot resolve them.
import type { Abandoned, BeginOptions, EncryptionOptions, ErrorClass, Label, RepeatOptions, Store, Unconfirmed } from "./index.js";

type Awaitable<T> = T | PromiseLike<T>;
/** An integer counts as its digits. */
type Id = string | number | bigint;
type Next = (error?: any) => void;

/** The authenticated caller. A plain id is the subject. Each field has at most 8192 bytes and is empty by default. */
export type Principal = Id | { subject: Id; issuer?: string; authenticationType?: string };

export interface Operation {
  /** The key of the record, for `IDEM key INSPECT`. */
  storageKey: string;
  /** The raw body. */
  body: Uint8Array;
  /** Derives an idempotency key for one downstream call. All attempts of a request get the same UUID. A name has 1 to 64 characters of `A-Za-z0-9_.:-`. */
  derive(name: string): string;
  /** Aborts when the hold ends. A client disconnect does not abort it. */
  signal: AbortSignal;
}

/** The operation of a route whose key is optional. A request without a key has no record. */
export type OptionalOperation = Pick<Operation, "derive" | "signal"> & Partial<Operation>;

export type IdempotentRequest<Req> = Req & { idempotency: Operation };

export interface AbandonedRequest<Req> extends Abandoned, Label {
  /** The unquoted `Idempotency-Key`. */
  key: string;
  /** Returns the id that the handler got from `req.idempotency.derive`. */
  derive(name: string): string;
  principal: Principal;
  scope: string;
  /** The parsers inside the adapter have not run, so use `req.idempotency.body`. */
  req: IdempotentRequest<Req>;
}

/** `runAgain` is safe only when the old handler can no longer act, or when the provider deduplicates by key. */
export type Resolution<Res> =
  | { action: "complete"; respond: (res: Res) => unknown }
  | { action: "runAgain" }
  | { action: "unknown" };

/** `resolved` replaces `replayed` if the request's own resolver gave the response. `run_again` means that the resolver freed the key. */
export type Outcome =
  | "executed" | "not_stored" | "replayed" | "resolved" | "run_again"
  | "pending" | "conflict" | "abandoned" | "refused" | "unavailable" | "failed";

export interface Options<Req, Res> extends BeginOptions, EncryptionOptions, RepeatOptions {
  /**
   * A stable name for the service: 1 to 8192 bytes. With the method and the route's pattern, it also names each unfinished request,
   * as in `shop POST /orders/:id`. Outside a route, that name has no pattern. A name above 128 bytes is shortened, and ends with a hash.
   */
  namespace: string;
  /** Returns the authenticated caller. A missing or empty subject gives 401. */
  principal: (req: Req, res: Res) => Awaitable<Principal | null | undefined>;
  /** A constant, or a function that returns the tenant: 1 to 8192 bytes. A result of another length gives 500. */
  scope: string | ((req: Req, res: Res) => Awaitable<Id>);
  /** Starts each storage key: 1 to 128 printable ASCII characters without space, `{` or `}`. Default: `idem:http:v1:`. */
  keyPrefix?: string;
  /** The request header with the key. Default: `Idempotency-Key`. */
  keyHeader?: string;
  /** If false, a request without the header runs the handler unprotected, and `derive` gives it random ids. Default: true. */
  keyRequired?: boolean;
  /** More response headers to store, such as `Link`. A 2xx always stores its `Location`. Cookies, authentication and hop-by-hop headers are refused. */
  replayHeaders?: readonly string[];
  /**
   * How long duplicates are turned away. It is not renewed, so make it twice the time for which a request can have an effect.
   * A later response is still stored, if no retry has taken over. Default: 120 s, at most the retention.
   */
  holdMs?: number;
  /** How long the server keeps a response: 1 ms to `maxRetentionMs`. Default: one day. */
  retentionMs?: number;
  /** The upper bound of `retentionMs`: at most 90 days. The server's `idem-max-ttl-ms` must allow it too. Default: 7 days. */
  maxRetentionMs?: number;
  /**
   * By default, a request without a response stays until no retry has come for seven days, or for the retention if that is longer.
   * If true, it stays until it is resolved. If false, it expires after the retention. An expired request can run again.
   */
  keepUnresolved?: boolean;
  /**
   * Returns when the client created the request, equal in every retry: a Date or Unix milliseconds, from 2001 to 60 s in the future.
   * Any other result gives 400. A request that the server may have forgotten is then abandoned, and does not run again.
   * `key` is the unquoted `Idempotency-Key`. The callback runs before the body is read. Excludes `keepUnresolved: false`.
   */
  createdAt?: (req: Req, key: string) => Awaitable<Date | number | null | undefined>;
  /**
   * Returns a text for the resolver or an operator, such as the order's number. The record keeps it, unencrypted, until it is completed.
   * With the request's name, it has at most 256 bytes of UTF-8, so 128 always fit. A longer text is an error, and the handler does not run.
   * The parsers inside the adapter have not run yet.
   */
  note?: (req: Req, res: Res) => Awaitable<Id | null | undefined>;
  /** Finds out whether an abandoned request took effect. After 30 s, the answer is `unknown`. */
  resolveAbandoned?: (abandoned: AbandonedRequest<Req>) => Awaitable<Resolution<Res>>;
  /** Selects the statuses to store. It also gets the `status` of an error. Only `false` releases the key, so that the handler runs again. Default: all. */
  storeStatus?: (status: number) => Awaitable<boolean>;
  /**
   * The errors that a handler throws only when it had no effect. They release the key, and reach the error handler unchanged.
   * `Error` itself is refused. An error that has left an executor's call inside the handler releases no request.
   */
  noEffectFor?: readonly ErrorClass[];
  /** 1 byte to 1 MiB. Default: 64 KiB. */
  maxRequestBytes?: number;
  /** 1 byte to 1 MiB. Default: 64 KiB. */
  maxResponseBytes?: number;
  /** The limit for requests in flight, including those whose client has disconnected, and handlers for 10 minutes after their hold. Default: 1024. */
  maxInFlight?: number;
  /** With `ietf`, a reused key gives 422 instead of 409. */
  profile?: "standard" | "ietf";
  /** The header that marks a replay. Default: `Idempotent-Replayed`. */
  replayHeader?: string | false;
  /** Default: 1. */
  retryAfterSeconds?: number;
  /** The `WWW-Authenticate` value of a 401. */
  challenge?: string;
  /** The prefix of problem types. Default: `urn:idem:http:problem:`. */
  problemBase?: string;
  /** A hook for metrics and logs, called once per covered request, and in addition for `run_again`. `error` is a failure of the store or of the application. */
  onOutcome?: (outcome: Outcome, error?: unknown) => void;
}

type Handler<Req, Res> = (req: Req, res: Res, next: Next) => unknown;
type ErrorHandler<Req, Res> = (error: any, req: Req, res: Res, next: Next) => unknown;

export interface Idempotent<Req, Res, Covered = IdempotentRequest<Req>> {
  /** Wraps the functions that run once. They must respond or fail, and cannot pass a covered request on with `next()`. */
  (...handlers: (Handler<Covered, Res> | Handler<Covered, Res>[])[]): (req: Req, res: Res, next: Next) => void;
  /** With an error handler among the functions, TypeScript needs the types of their parameters, as for a route of Express. */
  (...handlers: (Handler<Covered, Res> | ErrorHandler<Covered, Res> | Handler<Covered, Res>[])[]): (req: Req, res: Res, next: Next) => void;
  /** Waits for all requests, for lost replies, and for a handler up to 10 minutes after its hold. Then closes the connection. */
  idle(): Promise<void>;
  readonly unconfirmed: Unconfirmed;
}

/**
 * Opens no connection. Throws an InvalidError for an invalid or unknown option.
 * For routes with other options, call it again with the same RedisStore.
 * Write `idempotency<Request, Response>(…)` with the types of Express to get typed handlers.
 */
export function idempotency<Req = any, Res = any>(store: Store, options: Options<Req, Res> & { keyRequired?: true }): Idempotent<Req, Res>;
export function idempotency<Req = any, Res = any>(
  store: Store,
  options: Options<Req, Res>,
): Idempotent<Req, Res, Req & { idempotency: OptionalOperation }>;

/** Gives the fingerprint the raw body when a parser runs first: `express.json({ verify: keepBody })`. */
export function keepBody(req: object, res: unknown, body: Uint8Array): void;

/** Computes the key of a request's record. `key` is the unquoted `Idempotency-Key`. */
export function storageKey(parts: { namespace: string; principal: Principal; scope: Id; key: string; keyPrefix?: string }): string;

export {};
