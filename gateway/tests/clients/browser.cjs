// A page calls a backend on another origin through the gateway. The backend does CORS, and knows nothing of the gateway.
const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const { chromium } = require("playwright-core");

const [gatewayPort, backendPort, pagePort] = process.argv.slice(2);
let runs = 0;
const backend = http.createServer((request, response) => {
  response.setHeader("Access-Control-Allow-Origin", request.headers.origin);
  response.setHeader("Access-Control-Allow-Credentials", "true");
  response.setHeader("Access-Control-Allow-Headers", "authorization, idempotency-key");
  response.setHeader("Access-Control-Expose-Headers", "location");
  if (request.method === "OPTIONS") return response.end();
  if (request.url === "/pay") return response.writeHead(307, { Location: "/pay/" }).end();
  if (request.url === "/slow") return backend.emit("slow", response);
  response.writeHead(201, { Location: "/pay/1", "Set-Cookie": "paid=1; Path=/" }).end(`run ${++runs}`);
});

async function main(browser) {
  const pages = http.createServer((_, response) => response.end("shop"));
  await Promise.all([once(backend.listen(backendPort, "127.0.0.1"), "listening"), once(pages.listen(pagePort, "127.0.0.1"), "listening")]);
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${pagePort}`);
  const call = (path, key, body = "") =>
    page.evaluate(
      async ([url, key, body]) => {
        const headers = { Authorization: "ada", "Idempotency-Key": key };
        const response = await fetch(url, { method: "POST", credentials: "include", headers, body });
        return { ...Object.fromEntries(response.headers), status: response.status, text: await response.text() };
      },
      [`http://127.0.0.1:${gatewayPort}${path}`, key, body],
    );

  for (const [path, replayed] of [["/pay", undefined], ["/pay/", "true"]]) {
    const response = await call(path, "k");
    assert.deepEqual([response.status, response.text, response.location, response["idempotent-replayed"]], [201, "run 1", "/pay/1", replayed]);
    if (!replayed) assert.equal(await page.evaluate("document.cookie"), "paid=1");
  }
  assert.match((await call("/pay/", "k", "other")).text, /problem:reused/);

  const first = call("/slow", "slow");
  const [running] = await once(backend, "slow");
  const duplicate = await call("/slow", "slow");
  assert.deepEqual([duplicate.status, duplicate["retry-after"]], [409, "1"]);
  running.destroy();
  assert.equal((await first).status, 502);

  await page.goto(`http://localhost:${pagePort}`);
  await assert.rejects(call("/pay/", "k"), /Failed to fetch/, "an origin that is not listed reads no replay");

  await page.goto(`http://127.0.0.1:${pagePort}`);
  await once(backend.close(), "close");
  assert.match((await call("/without-a-cached-preflight", "down")).text, /was not sent/);
}

(async () => {
  const executablePath = execSync("command -v chromium", { encoding: "utf8" }).trim();
  const browser = await chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
  try {
    await main(browser);
    console.log("ok");
  } catch (error) {
    console.error(error);
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
})();
