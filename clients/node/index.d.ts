/** A string is the URL of one server, as in `new RedisStore(url)`. */
export type Store = string | RedisStore | MemoryStore;

export interface RedisStoreOptions {
  /** Follows the primary of the cluster with this `cluster-name`. List the URLs of all nodes. */
  clusterName?: string;
  /** Sends each key to the primary of its shard. List the URLs of several nodes. Default: false. */
  shards?: boolean;
  /** Overrides the user in the URLs. */
  username?: string;
  /** Overrides the password in the URLs, and needs no percent-encoding. */
  password?: string;
  /** Options of Node's `tls.connect`, such as `{ ca, cert, key }`. Needs `rediss://` URLs. */
  tls?: object;
  /** The server's reply to `DEPLOYMENT`: 32 lower-case hexadecimal digits. Other deployments are refused. Default: the first id seen. */
  deployment?: string;
  /** The time limit for connecting, for a search of the primary, and for each reply. Default: 2.5 s for a cluster or shards, otherwise 6 s. */
  timeoutMs?: number;
}

/** A server, a cluster or shards. Executors and middleware can share a store. It connects on demand, and needs no closing. */
export class RedisStore {
  #private;
  /** A URL is `redis[s]://[user:password@]host[:port][/database]`. Several URLs may differ only in host and port. */
  constructor(urls: string | readonly string[], options?: RedisStoreOptions);
}

/** Replaces the server in tests. It keeps its records in the process, and has no horizon. */
export class MemoryStore {
  /** `maxRetentionMs` stands for the server's `idem-max-ttl-ms`: at most 90 days. Default: 7 days. */
  constructor(options?: { maxRetentionMs?: number });
  /** Moves the store's clock, which otherwise stands still. This ends holds and retentions, but fires no timer of a running call. */
  advance(ms: number): void;
  /** Removes all records, so that the next test can use the same keys. The clock stays as it is. */
  clear(): void;
  /** Runs IDEM or IDEMSCAN, such as `["IDEM", key, "INSPECT"]`. Bulk strings are Buffers, and a map is a flat array. */
  send(command: readonly Bytes[]): Promise<unknown>;
}

export type Bytes = string | Uint8Array;
type Awaitable<T> = T | PromiseLike<T>;

/**
 * The type of a value after `JSON.stringify` and `JSON.parse`. A Date becomes a string, and an instance becomes plain data without methods.
 * The getters of a class are lost too, but TypeScript cannot tell them from fields.
 */
export type Json<T> = unknown extends T ? T : T extends undefined | void ? null : JsonProperty<T>;
type JsonProperty<T> = unknown extends T ? T
  : T extends { toJSON(): infer R } ? R
  : T extends string | number | boolean | null | undefined ? T
  : T extends bigint | symbol | Function ? never
  : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | PromiseLike<unknown> ? never
  : T extends readonly unknown[] ? { [K in keyof T]: Json<T[K]> }
  : { [K in keyof T as K extends symbol ? never : IsMethod<T[K]> extends true ? never : K]: JsonProperty<T[K]> };
type IsMethod<T> = unknown extends T ? false : [T] extends [never] ? false : [T] extends [Function] ? true : false;

/** Converts values to at most 4 MiB and back. The codec must preserve the values. */
export interface Codec {
  encode(value: unknown): Awaitable<Bytes>;
  decode(bytes: Uint8Array): unknown;
}

/** `signal` aborts when the hold is lost. The work must then stop, for example with `signal.throwIfAborted()`. */
export type Work<T> = (context: { signal: AbortSignal }) => Awaitable<T>;

export interface Abandoned {
  /** The owner of the attempt that has left no result. An owner from an idemd library ends with the worker's host and process id. */
  owner: Uint8Array;
  /** The end of its hold, by the server's clock. */
  since: Date;
  /** The server has no record of an attempt, but may have forgotten one. `owner` then names no worker. */
  forgotten: boolean;
}

/** What the abandoned attempt has stored about itself. An absent part is empty. Any client of the server can write these texts. */
export interface Label {
  name: string;
  /** The application's own text. */
  note: string;
  /** The OpenTelemetry trace of that attempt: 32 hexadecimal digits. */
  traceId: string;
}

export interface AbandonedCall extends Abandoned, Label {
  /** The key of the call, without the prefix. */
  key: Bytes;
  /**
   * When the operation was created, by the server's clock: its first BEGIN, or the call's `createdAt` if that is earlier.
   * A search at the provider can start there. It is undefined if the attempt had `keepUnresolved: false`.
   */
  createdAt: Date | undefined;
  /** Returns the same id as `derive` of the call's operation. */
  derive(name: string): string;
}

/** `runAgain` is safe only when the old worker can no longer act, or when the provider deduplicates by key. */
export type Resolution<T> = { action: "complete"; value: T } | { action: "runAgain" } | { action: "unknown" };

/** What a sweep has done with one operation. `key` has no prefix, and `note` is the application's own text. */
export type SweepReport<T> = { key: string; note: string } & (
  | { outcome: "completed"; value: T }
  /** The operation is still abandoned. Enqueue its job again, whose call repeats the work or asks its own resolver. */
  | { outcome: "run_again" }
  | { outcome: "unknown" }
  /** The resolver has thrown `error`, or this executor cannot store a result for the operation. The error is also logged. */
  | { outcome: "failed"; error: unknown }
);

export type Outcome<T> =
  /** `stored` is false if the record expired, was lost or was resolved before COMPLETE. Another attempt may then run the work too. */
  | { outcome: "executed"; value: T; stored: boolean }
  | { outcome: "replayed"; value: T }
  | { outcome: "pending"; retryAfterMs: number }
  | { outcome: "conflict" }
  | ({ outcome: "abandoned" } & Abandoned);

/** The operations whose COMPLETE or ABORT waits for a repeat. At 1,024 operations or 64 MiB, new calls fail. */
export interface Unconfirmed {
  operations: number;
  bytes: number;
}

export interface RepeatOptions {
  /**
   * Promises that a second run within `repeatForMs` is harmless, even beside the first. After the hold, a retry then runs the work again.
   * A call or a route repeats only an attempt that had this option too. Excludes `abortOnError` and `keepUnresolved: false`. Default: false.
   */
  repeatable?: boolean;
  /**
   * The operation's age at which `repeatable` ends, because providers forget their keys: 1 ms to `Infinity`.
   * Keep it `renewForMs` plus two holds below the time for which the provider remembers a key. Needs `repeatable`. Default: 23 hours.
   */
  repeatForMs?: number;
}

/** The options of an executor that a call can override. */
export interface SharedOptions extends RepeatOptions {
  /**
   * How long duplicates are turned away after the last renewal: 1 ms up to the retention. Default: 60 s, or the retention if that is shorter.
   * It must be at least twice the time for which the provider can still act on a request, also after a timeout or a crash.
   */
  holdMs?: number;
  /** How long to renew the hold while the work runs: 0 up to the retention minus the hold. Default: 15 minutes, or that limit if it is lower. */
  renewForMs?: number;
  /** How long the server keeps the result: 1 ms to `maxRetentionMs`. Default: one day. */
  retentionMs?: number;
  /** Releases the key when the work throws within its hold. Enable it only if failed work has no effect. Default: false. */
  abortOnError?: boolean;
}

export type ErrorClass = abstract new (...args: any[]) => unknown;

export interface CallOptions<T = unknown> extends SharedOptions {
  /** A digest of the request: 1 to 128 bytes. By default, the key alone identifies the work. */
  fingerprint?: Bytes;
  /** The kind of operation, such as `charge`, by which `sweep` and idemctl select it. The span has it too. Default: none. */
  name?: string;
  /**
   * A text for a resolver or an operator, such as the order's number. With the name, it has at most 256 bytes of UTF-8.
   * The record keeps both, unencrypted, until it is completed. The current trace id is added if it fits. Default: none.
   */
  note?: string;
  /**
   * When the operation was created: a Date or Unix milliseconds, from 2001 to 60 s in the future. It must be equal in every delivery,
   * and not after the first attempt. If the server then has no record, and the time is before its horizon or more than nine tenths of
   * the retention ago, the operation is `abandoned` and `forgotten`. Needs `keepUnresolved`. By default, such an operation runs again.
   */
  createdAt?: Date | number;
  /** Finds out whether abandoned work took effect. If it throws, the record stays as it is, and the caller gets that error. */
  resolveAbandoned?: (abandoned: AbandonedCall) => Awaitable<Resolution<T>>;
  /**
   * The errors that the work cannot throw after its first effect. They free the key, and reach the caller unchanged. `Error` itself is refused.
   * In a repeat or after a lost hold, the key stays pending, and the call fails with NoEffectError or HoldLostError.
   * An error that has left an inner call, or that has such an error among its causes, counts as not listed.
   */
  noEffectFor?: readonly ErrorClass[];
}

/** One attempt of an operation. */
export interface Operation {
  /** The key of the call, without the prefix. */
  readonly key: Bytes;
  /** The fencing token, below 2^63. A later attempt never has a lower one. */
  readonly fence: bigint;
  /** Aborts when the hold is lost. */
  readonly signal: AbortSignal;
  /** Returns an idempotency key for a provider: a UUID that is equal in every attempt and language. A name has 1 to 64 characters of `A-Za-z0-9_.:-`. */
  derive(name: string): string;
}

export type OperationWork<T> = (operation: Operation) => Awaitable<T>;

export interface BeginOptions {
  /** How long to wait for a store that is unreachable or has no primary, before the work or in a sweep. 0 fails at once. Default: 15 s. */
  retryForMs?: number;
  /** How long a duplicate waits for the result of a pending operation. Default: 0. */
  waitMs?: number;
}

/** A ring gives `destroyed` only for a key that is gone for good. An exception counts as `unavailable`. */
export type MissingKey = "destroyed" | "unavailable";

/** The keys for encryption. A secret has 32 bytes. An id has 1 to 128 printable ASCII characters without spaces. */
export interface KeyRing {
  /** The secret for fingerprints. It must never change. */
  readonly fingerprintSecret: Uint8Array;
  /** Returns the key for new results. `fullKey` is a Buffer with the prefix and the key. Each call asks once, before BEGIN. */
  current(fullKey: Uint8Array): Awaitable<{ id: string; secret: Uint8Array } | MissingKey>;
  /** Returns the secret for a stored result. */
  lookup(id: string): Awaitable<Uint8Array | MissingKey>;
}

export interface EncryptionOptions {
  /** Encrypts results, and hides fingerprints. Keys stay readable. */
  keyRing?: KeyRing;
  /** The path of a key file, instead of `keyRing`. The file is read once, at construction. */
  keyFile?: string;
  /** Accepts the records from before the ring. Set it for one retention, and until no older operation is pending. Default: false. */
  allowPlaintext?: boolean;
}

export interface ExecutorOptions<C extends Codec | undefined = undefined> extends SharedOptions, BeginOptions, EncryptionOptions {
  /** Starts every key. No executor's prefix may start with another's. */
  prefix: Bytes;
  /** The upper bound of `retentionMs`: at most 90 days. The server's `idem-max-ttl-ms` must allow it too. Default: 7 days. */
  maxRetentionMs?: number;
  /** Keeps an operation without a result until it is resolved. If false, it expires after its retention and can run again, and `createdAt` is an error. Default: true. */
  keepUnresolved?: boolean;
  /** How long a call waits for the codec, the key ring and COMPLETE. COMPLETE is still repeated after that. Default: 30 s. */
  confirmForMs?: number;
  /**
   * Default: JSON, which stores an instance's own enumerable fields. It refuses functions, errors, thenables, iterables other than arrays,
   * subscribables, and an instance without such a field.
   */
  codec?: C;
  /**
   * A hook for metrics. `aborted` means that an error of the work freed a key. `superseded` replaces `executed` for a SupersededError.
   * `resolved` replaces `replayed` if the call's own resolver gave the value, and also counts each operation that a sweep completes.
   * `run_again` means that a call's resolver freed a key, and comes in addition to that call's outcome.
   */
  onOutcome?: (outcome: Outcome<unknown>["outcome"] | "aborted" | "superseded" | "resolved" | "run_again") => void;
}

type Stored<T, C> = C extends Codec ? T : Json<T>;

/** Runs work once per key. Create one executor per prefix and reuse it. */
export class Executor<C extends Codec | undefined = undefined> {
  /** Opens no connection. Throws an InvalidError for an invalid or unknown option. */
  constructor(store: Store, options: ExecutorOptions<C>);
  /**
   * Returns the value if the work ran now or before. Otherwise rejects with an IdemError, or with the error of the work or the resolver.
   * `key` must not be empty, and has at most 4096 bytes together with the prefix.
   */
  runOnce<T>(key: Bytes, work: Work<T>, options?: CallOptions<T>): Promise<Stored<T, C>>;
  /**
   * Like `runOnce`, but `pending`, `abandoned` and `conflict` are outcomes, in which this call did not run the work.
   * It never fails with SupersededError, so check `stored`.
   */
  executeOnce<T>(key: Bytes, work: Work<T>, options?: CallOptions<T>): Promise<Outcome<Stored<T, C>>>;
  /** Like `runOnce`, but the work gets an operation. */
  runOperation<T>(key: Bytes, work: OperationWork<T>, options?: CallOptions<T>): Promise<Stored<T, C>>;
  /** Like `executeOnce`, but the work gets an operation. */
  executeOperation<T>(key: Bytes, work: OperationWork<T>, options?: CallOptions<T>): Promise<Outcome<Stored<T, C>>>;
  /**
   * Asks `resolveAbandoned` about each abandoned operation with this `name` under the prefix, as the loop over the reports proceeds.
   * The name "" selects the operations without a name. A sweep only stores values, and is safe beside workers and other sweeps.
   *
   * A forgotten operation, and a `repeatable` one that is younger than `repeatForMs`, get `run_again` without a question.
   * The record of an HTTP route or of another key ring, and a key that is not UTF-8, get `failed`.
   * After a restart or a failover, an operation that is still abandoned can be reported twice. One that moves to another shard can be
   * left to the next sweep. If the store fails for longer than `retryForMs`, or does not confirm a value, the loop throws a StoreError.
   */
  sweep<T>(
    name: string,
    resolveAbandoned: (abandoned: AbandonedCall & { key: string }) => Awaitable<Resolution<T>>,
    options?: Pick<RepeatOptions, "repeatForMs">,
  ): AsyncGenerator<SweepReport<Stored<T, C>>, void, undefined>;
  /** Waits until all calls have ended and the server has confirmed each COMPLETE and ABORT, then closes the connection. */
  idle(): Promise<void>;
  readonly unconfirmed: Unconfirmed;
}

export type ErrorKind =
  | "invalid" | "pending" | "abandoned" | "conflict" | "store" | "no_effect"
  | "hold_lost" | "unconfirmed" | "superseded" | "unstorable" | "undecodable" | "key_destroyed" | "key_unavailable";

/** The base of the package's errors. An error of the work reaches the caller unchanged. `instanceof` also recognizes the errors of another copy of the package. */
export class IdemError<Kind extends ErrorKind = ErrorKind> extends Error {
  protected constructor();
  readonly kind: Kind;
  /** Whether a later call with the same key and arguments can succeed. */
  readonly retryable: boolean;
  /** The key of the executor's call, without the prefix. The message has the full key. Errors outside a call have neither. */
  readonly key?: Bytes;
}

/** Whether a queue should deliver the message again. That is true unless the error, or one of its causes, is an IdemError that is not `retryable`. */
export function isRetryable(error: unknown): boolean;

/** An argument or an option is wrong. */
export class InvalidError extends IdemError<"invalid"> {}
/** Another attempt is running, or has failed and still has its hold. */
export class PendingError extends IdemError<"pending"> {
  /** The caller's own hold. A queue can delay the message by this time, instead of using up its attempts. */
  readonly retryAfterMs: number;
}
/** An attempt's hold has ended without a result, or the server may have forgotten an attempt. */
export class AbandonedError extends IdemError<"abandoned"> implements Abandoned {
  readonly owner: Uint8Array;
  readonly since: Date;
  readonly forgotten: boolean;
}
/** The key was used with another fingerprint or key ring. */
export class ConflictError extends IdemError<"conflict"> {}
/** The store failed, and this call did not run the work. */
export class StoreError extends IdemError<"store"> {}
/** The work has reported with the `cause` that it had no effect. The executor frees the key, unless the attempt was a repeat. */
export class NoEffectError extends IdemError<"no_effect"> {
  /** An earlier attempt may have had an effect, so the key stays pending. */
  readonly isRepeat?: true;
}
/** The work has failed after the end of its hold, usually because of its signal. It may still take effect. `cause` is its error. */
export class HoldLostError extends IdemError<"hold_lost"> {}
/** The work ran, and the executor still repeats COMPLETE. */
export class UnconfirmedError extends IdemError<"unconfirmed"> {
  readonly value: unknown;
}
/** The work ran and returned `value`, but another attempt now has the record, and may have run the work too. A person must look for a second effect. */
export class SupersededError extends IdemError<"superseded"> {
  readonly value: unknown;
}
/** The value of the work or the resolver is over 4 MiB or cannot be encoded, or the server rejects it. The record stays pending. */
export class UnstorableError extends IdemError<"unstorable"> {
  readonly value: unknown;
}
/** The stored result cannot be decrypted or decoded. */
export class UndecodableError extends IdemError<"undecodable"> {}
/** The encryption key no longer exists. */
export class KeyDestroyedError extends IdemError<"key_destroyed"> {}
/** The key ring failed, or does not know the encryption key yet. */
export class KeyUnavailableError extends IdemError<"key_unavailable"> {}

/** Work throws this error when it certainly had no effect. It acts like an error in `noEffectFor`, but the call fails with NoEffectError. */
export class NoEffect extends Error {}

/** A fingerprint that is equal in all languages: the SHA-256 of a string, or of sorted JSON. Throws an InvalidError for anything but plain data and what `toJSON` turns into it. */
export function digest(value: unknown): string;

export {};
