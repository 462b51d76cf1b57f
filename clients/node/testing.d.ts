type Awaitable<T> = T | PromiseLike<T>;

/** A response of `fetch` or of supertest. */
export interface TestResponse {
  status: number;
  headers: object;
  text?: string | (() => Promise<string>);
}

/** Sends the same request each time, through the whole application, with `key` as its `Idempotency-Key`. */
export type Send = (key: string) => Awaitable<TestResponse>;

export interface TestOptions {
  /** Returns how often the effect has happened so far, such as the number of charges at a fake provider. */
  countEffects: () => Awaitable<number>;
  /** The names of JSON fields, at any depth, that may differ in a replay, such as a request id. */
  ignore?: readonly string[];
  /** Withdraws the caller's permission. The same request must then get 401, 403 or 404, and no replay. */
  revoke?: () => unknown;
  /** An unused key, for a service that needs a certain form. Default: a random UUID. */
  key?: string;
  /** The middleware's option of this name. Default: `Idempotent-Replayed`. */
  replayHeader?: string;
}

/**
 * Sends a request twice, and requires one effect and a marked replay with the same status and body.
 * Otherwise rejects with an AssertionError that names the likely cause.
 */
export function assertIdempotent(send: Send, options: TestOptions): Promise<void>;

export {};
