// Downloads each file that arrives in /inbox, then moves it to /done. A webhook tells when to look.
const { existsSync } = require("node:fs");
const { mkdir, rename, unlink, writeFile } = require("node:fs/promises");
const { createServer } = require("node:http");
const { dirname, posix, resolve, sep } = require("node:path");
const { buffer } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");
const { Webhook } = require("standardwebhooks");

const { FILEGRID_URL = "http://127.0.0.1:8080", PORT = "9000", AssociationKey, AccessKey, SecretKey } = process.env;
const WEBHOOK = new Webhook(process.env.WEBHOOK_SECRET);
const RECEIVED = resolve("received");
const SETTLE_MS = 5000; // Time in which a sender can check, date and rename its upload.
const TEMPORARY = /\.(filepart|part|partial|tmp|writing|crdownload)(\/|$)|\/(\.in\.|~|\._|\.DS_Store)/;

let token = "";
let mustLook = true;

/** Sends a POST request, and throws for an error status that is not `allowed`. */
async function call(route, body, { allowed, headers } = {}) {
  headers = { "Content-Type": "application/json", Authorization: `Bearer ${token}`, ...headers };
  const response = await fetch(FILEGRID_URL + route, { method: "POST", headers, body: JSON.stringify(body) });
  if (!response.ok && response.status !== allowed) throw new Error(await response.text());
  return response;
}

const downloadRoute = (path) => `/api/download/single?path=${encodeURIComponent(path)}`;
const head = (path) =>
  fetch(FILEGRID_URL + downloadRoute(path), { method: "HEAD", headers: { Authorization: `Bearer ${token}` } });

/** Yields the paths of the files below /inbox, except temporary ones. */
async function* listInbox() {
  let cursor;
  do {
    const response = await call("/api/list/entries", { path: "/inbox", recursive: true, cursor }, { allowed: 404 });
    const page = await response.json();
    if (!response.ok) return;
    yield* page.items.filter((it) => it.type === "file" && !TEMPORARY.test(it.path)).map((it) => it.path);
    cursor = page.cursor;
  } while (cursor);
}

/** Downloads one version of a file, and moves only that version to /done. */
async function take(path, etag) {
  const headers = { "If-Match": etag };
  let name = posix.relative("/inbox", path);
  if (existsSync(resolve(RECEIVED, name)) || (await head(`/done/${name}`)).status !== 404) {
    const parts = posix.parse(name);
    name = posix.join(parts.dir, `${parts.name}.${etag.replaceAll('"', "")}${parts.ext}`);
  }
  const copy = resolve(RECEIVED, name);
  if (!copy.startsWith(RECEIVED + sep)) throw new Error(`the name leads out of ${RECEIVED}`);

  await writeFile("received.part", (await call(downloadRoute(path), undefined, { headers })).body);
  await mkdir(dirname(copy), { recursive: true });
  await rename("received.part", copy);
  // Process the copy here.

  await call("/api/mkdir", { Params: posix.dirname(`/done/${name}`) });
  const move = { Movelist: [{ from: path, to: `/done/${name}` }] };
  if (!(await call("/api/move", move, { allowed: 412, headers })).ok) {
    await unlink(copy);
    throw new Error("the file has changed since its download");
  }
}

/** Takes each file of the inbox that stays unchanged for a while. */
async function takeAll() {
  ({ token } = await (await call("/apiaccess/auth", { AssociationKey, AccessKey, SecretKey })).json());
  const etags = new Map();
  for await (const path of listInbox()) etags.set(path, (await head(path)).headers.get("ETag") ?? '"none"');
  if (etags.size > 0) await sleep(SETTLE_MS);
  for (const [path, etag] of etags) {
    try {
      await take(path, etag);
    } catch (error) {
      // After 404 or 412, the file may be in the inbox under another name or in a newer version.
      console.error(`cannot take ${JSON.stringify(path)} yet: ${error.message}`);
      mustLook = true;
    }
  }
}

createServer(async (request, reply) => {
  try {
    WEBHOOK.verify(await buffer(request), request.headers); // Returns the event, or throws for a wrong signature.
    mustLook = true;
    reply.writeHead(204).end();
  } catch (error) {
    console.error(error);
    reply.writeHead(400).end();
  }
}).listen(PORT, "127.0.0.1", async () => {
  for (;;) {
    mustLook = false;
    try {
      await takeAll();
      while (!mustLook) await sleep(100);
    } catch (error) {
      console.error(`cannot read the inbox: ${error.message}`);
      await sleep(SETTLE_MS);
    }
  }
});
