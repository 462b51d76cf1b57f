// A connection with an unanswered command ends with a reset. After an ordinary close, the kernel would still deliver a BEGIN
// once the network works again, which can be after the last ABORT of its token.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import net from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Duplex } from "node:stream";
import { describe, test } from "node:test";
import { TLSSocket } from "node:tls";
import { Executor, RedisStore } from "idemd";
import { mustNotRun, until } from "./support.js";

const dir = mkdtempSync(join(tmpdir(), "reset-"));
const [keyFile, certFile] = [join(dir, "key"), join(dir, "cert")];
const request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=node"];
execFileSync("openssl", [...request, "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", keyFile, "-out", certFile], { stdio: "pipe", timeout: 60_000 });
const [key, cert] = [readFileSync(keyFile), readFileSync(certFile)];

const bulk = (text) => `$${String(text).length}\r\n${text}\r\n`;

/** Starts a primary that answers BEGIN only for the key `answered`. `endings` says how each connection with a BEGIN has ended. */
async function startPeer(t, isTls) {
  const endings = [];
  const listener = net.createServer((tcp) => {
    const { port } = listener.address();
    const replies = {
      DEPLOYMENT: bulk("0".repeat(32)),
      SENTINEL: `*2\r\n${bulk("127.0.0.1")}${bulk(port)}`,
      SLOTS: `*1\r\n*3\r\n:0\r\n:16383\r\n*2\r\n${bulk("127.0.0.1")}:${port}\r\n`,
      ABORT: ":1\r\n",
      answered: `*1\r\n${bulk("conflict")}`,
    };
    let [hasBegin, ending] = [false, "closed"];
    tcp.unref().on("error", ({ code }) => (ending = code)).on("close", () => hasBegin && endings.push(ending));
    // On the TCP socket itself, TLS would take over its events.
    const relay = () => new Duplex({ read() {}, write: (data, _encoding, done) => tcp.write(data, () => done()) });
    const encrypted = isTls ? relay() : undefined;
    if (isTls) tcp.on("data", (data) => encrypted.push(data));
    const stream = isTls ? new TLSSocket(encrypted, { isServer: true, key, cert }).on("error", () => {}) : tcp;
    stream.on("data", (data) => {
      hasBegin ||= data.includes("BEGIN");
      for (const [word] of String(data).matchAll(/DEPLOYMENT|SENTINEL|SLOTS|ABORT|answered/g)) stream.write(replies[word]);
    });
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close());
  return { endings, url: `${isTls ? "rediss" : "redis"}://127.0.0.1:${listener.address().port}` };
}

describe("the peer sees a reset only after an unanswered command", { concurrency: true }, () => {
  for (const isTls of [false, true]) {
    for (const [topology, options] of Object.entries({ server: {}, cluster: { clusterName: "idem" }, shards: { shards: true } })) {
      test(`${topology}${isTls ? " with TLS" : ""}`, async (t) => {
        const { endings, url } = await startPeer(t, isTls);
        const open = (timeoutMs) => new RedisStore(url, { ...options, timeoutMs, tls: isTls ? { ca: cert } : undefined });
        const answered = new Executor(open(60_000), { prefix: "p:" });
        await assert.rejects(answered.runOnce("answered", mustNotRun), { kind: "conflict" });
        await answered.idle();
        await until(() => endings.length === 1);

        // On a busy machine, the short timeout can also end a call before its BEGIN.
        const unanswered = new Executor(open(500), { prefix: "p:", retryForMs: 0 });
        await until(() => unanswered.runOnce("silent", mustNotRun).catch(({ cause }) => cause.mayHaveRun));
        await until(() => endings.length === 2);
        assert.deepEqual(endings, ["closed", "ECONNRESET"]);
      });
    }
  }
});
