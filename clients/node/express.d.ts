// This file imports no Express types, because a symlinked package cannot resolve them.
import type { Abandoned, BeginOptions, Client, EncryptionOptions, Settling } from "./index.js";

type Awaitable<T> = T | PromiseLike<T>;
type Next = (error?: any) => void;

/** The authenticated caller. A string is the subject. Each field has at most 8192 bytes and is empty by default. */
export type Principal = string | { subject: string; issuer?: string; authenticationType?: string };

export interface Operation {
  /** The key of the record, for `IDEM key INSPECT`. */
  storageKey: string;
  /** The raw request body. `resolveAbandoned` runs before the parsers, so it has no `req.body`. */
  body: Uint8Array;
  /** Derives an idempotency key for one downstream call. All attempts of a request get the same 64 hexadecimal digits. */
  derive(purpose: string): string;
  /** Aborts at the response timeout or when the hold ends. A client disconnect does not abort it. */
  signal: AbortSignal;
}

export type IdempotentRequest<Req> = Req & { idempotency: Operation };

/** `runAgain` is safe only when the old handler can no longer act, or when the provider deduplicates by key. */
export type Resolution<Res> =
  | { action: "complete"; respond: (res: Res) => unknown }
  | { action: "runAgain" }
  | { action: "unknown" };

export type Outcome =
  | "executed" | "not_stored" | "replayed" | "pending" | "conflict" | "abandoned" | "refused" | "unavailable" | "failed";

export interface Options<Req, Res> extends BeginOptions, EncryptionOptions {
  /** A stable name for the service: 1 to 8192 bytes. */
  namespace: string;
  /** Returns the authenticated caller. A missing or empty subject gives 401. */
  principal: (req: Req, res: Res) => Awaitable<Principal | null | undefined>;
  /** Returns the tenant: 1 to 8192 bytes. Another length gives 500. */
  scope: (req: Req, res: Res) => Awaitable<string>;
  /** The request header with the key. Default: `Idempotency-Key`. */
  keyHeader?: string;
  /** If false, a request without the header runs the handler untouched, without `req.idempotency`. Default: true. */
  keyRequired?: boolean;
  /** More response headers to store, such as `Location`. Cookies, authentication and hop-by-hop headers are refused. */
  replayHeaders?: readonly string[];
  /** Values of the handler that earlier middleware reads but never filters by, such as `res.locals.id`, `req.plan` or `header.x-cost`. */
  loggedOnly?: readonly string[];
  /** When an unfinished request counts as abandoned. Default: 2 × `responseTimeoutMs` + 60 s, at most the retention. */
  holdMs?: number;
  /** How long the server keeps a response: 1 ms to `maxRetentionMs`. Default: one day. */
  retentionMs?: number;
  /** The upper bound of `retentionMs`: at most 90 days. The server's `idem-max-ttl-ms` must allow it too. Default: 7 days. */
  maxRetentionMs?: number;
  /** Keeps a request without a response until it is resolved. Any caller who can make the handler fail then leaves a record for good. Default: false. */
  keepUnresolved?: boolean;
  /**
   * Returns when the client created the request, equal in every retry: a Date or Unix milliseconds, from 1970 to 60 s in the future.
   * Any other result gives 400. A request that the server may have forgotten is then abandoned, and does not run again.
   * `key` is the unquoted `Idempotency-Key`. The callback runs before the body is read. Needs `keepUnresolved`.
   */
  createdAt?: (req: Req, key: string) => Awaitable<Date | number | null | undefined>;
  /** Finds out whether an abandoned request took effect. After `responseTimeoutMs`, the answer is `unknown`. */
  resolveAbandoned?: (abandoned: Abandoned & { req: IdempotentRequest<Req> }) => Awaitable<Resolution<Res>>;
  /** Selects the statuses to store. Only `false` releases the key, so that the handler runs again. Default: all. */
  storeStatus?: (status: number) => Awaitable<boolean>;
  /** 1 byte to 1 MiB. Default: 64 KiB. */
  maxRequestBytes?: number;
  /** 1 byte to 1 MiB. Default: 64 KiB. */
  maxResponseBytes?: number;
  /** How long a client waits for each callback, for the handler, and then for COMPLETE. Default: 30 s. */
  responseTimeoutMs?: number;
  /** The time limit for connecting to the store, and for each reply. Default: 2.5 s for a Sentinel or cluster client, otherwise 6 s. */
  commandTimeoutMs?: number;
  /** The limit for requests in flight, including those whose client has disconnected. Default: 1024. */
  maxDetached?: number;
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
  /** A hook for metrics and logs, called once per covered request. `error` is a failure of the store or of the application. */
  onOutcome?: (outcome: Outcome, error?: unknown) => void;
}

type Handler<Req, Res> = (req: Req, res: Res, next: Next) => unknown;

export interface Idempotent<Req, Res, Covered = IdempotentRequest<Req>> {
  /**
   * Wraps parsers and a handler. The handler must respond or fail; it cannot pass a covered request on with `next()`.
   * Throws a TypeError for a router, and for any other function before the handler without `skippedOnReplay`.
   */
  (...handlers: (Handler<Covered, Res> | Handler<Covered, Res>[])[]): (req: Req, res: Res, next: Next) => void;
  /** Waits until all requests have ended and all lost replies are settled, then closes the connection. */
  idle(): Promise<void>;
  readonly settling: Settling;
}

/**
 * Opens no connection. Throws a TypeError or RangeError for an invalid or unknown option.
 * Write `idempotency<Request, Response>(…)` with the types of Express to get typed handlers.
 */
export function idempotency<Req = any, Res = any>(client: Client, options: Options<Req, Res> & { keyRequired?: true }): Idempotent<Req, Res>;
export function idempotency<Req = any, Res = any>(
  client: Client,
  options: Options<Req, Res>,
): Idempotent<Req, Res, Req & { idempotency?: Operation }>;

/** Admits middleware or a router to `idempotent(…)`. A replay skips these functions, so they must not authorize the request. */
export function skippedOnReplay<F extends (req: any, res: any, next: Next) => unknown>(...functions: (F | F[])[]): Handler<any, any>[];

/** Keeps the body for the fingerprint when a parser runs first: `express.json({ verify: keepBody })`. */
export function keepBody(req: object, res: unknown, body: Uint8Array): void;

/** Computes the key of a request's record. `key` is the unquoted `Idempotency-Key`. */
export function storageKey(parts: { namespace: string; principal: Principal; scope: string; key: string }): string;

export {};
