import type { MemoryStore } from "./index.js";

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
  /** The store that the route uses in this test. No other request may use it during the call. */
  store: MemoryStore;
  /** Returns how often the effect has happened so far, such as the number of charges at a fake provider. */
  countEffects: () => Awaitable<number>;
  /** The names of JSON fields, at any depth, that may differ in a replay or a second run, such as a request id. */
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
 *
 * If the route is `repeatable`, it then removes the request's record and sends the request again, so that the handler runs a second time.
 * That run must have no further effect, and must respond with the same body. Its status may differ only within its class, as 200 and 201 do.
 * Put the id of the row into the body or the Location, because only they show a second row.
 *
 * It cannot see a crash between the charge and the row: a handler that returns its existing row, but gives the provider no key, passes.
 */
export function assertIdempotent(send: Send, options: TestOptions): Promise<void>;

export {};
