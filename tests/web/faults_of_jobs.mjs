// Breaks each kind of job. Arguments: URLs of the REST API and the console, and the operator's token.
// ENDPOINT is the URL of a store.

import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { HOSTILE, PHONE, send, withBrowser } from "./browser.mjs";
import { checkFaults, openOverview } from "./faults.mjs";
import { Customer, FILE_SCOPES, PASSWORD, adminUrl, operatorToken, until, url } from "./files_customer.mjs";
import { serve } from "./manage_steps.mjs";

const KINDS = ["flow", "mirror", "retention", "expectation", "webhook", "target"];
const SCOPES = `history.read ${KINDS.map((kind) => `${kind}.manage`).join(" ")}`;
const OTHER_FINGERPRINT = `SHA256:${"A".repeat(43)}`;
/** For two seconds, a target repeats the error of its last connection without trying again. */
const FAILED_PAUSE_MS = 2100;

/** Starts a way to a port, which `cut(true)` interrupts. */
async function linkTo(port) {
  const [open, state] = [new Set(), { isCut: false }];
  const server = createServer((near) => {
    if (state.isCut) return near.destroy();
    const far = connect(port, "127.0.0.1");
    for (const socket of [near, far]) open.add(socket.on("error", () => {}));
    near.pipe(far).pipe(near);
  });
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const cut = (isCut) => {
    state.isCut = isCut;
    for (const socket of open) socket.destroy();
  };
  return { port: server.address().port, cut };
}

await withBrowser(async (browser) => {
  const [customer, bank] = [await Customer.create(browser, {}, { scopes: SCOPES }), await Customer.create(browser)];
  const token = await customer.tokenWith(`${FILE_SCOPES} ${SCOPES}`);
  const post = (route, body) => customer.post(route, body, token);
  const { sftpPort, hostKeys } = (await send("GET", `${url}/me`, bank.token)).connection;
  const link = await linkTo(sftpPort);
  const login = { username: `anna@${bank.key}`, password: PASSWORD, hostKey: hostKeys[0].publicKey };
  const target = (await post("/targets", { name: "Bank", kind: "sftp", host: "127.0.0.1", port: link.port, ...login }))
    .id;
  const setHostKey = (hostKey) => send("PATCH", `${url}/targets/${target}`, token, { ...login, hostKey });
  let status = 204;
  const receiver = await serve((_, response) => response.writeHead(status).end());
  /** Returns a cause that cuts the link, stores a file, and creates a job for it. */
  const withoutBank = (route, settings, path, start) => async () => {
    link.cut(true);
    await customer.store({ [path]: 10 });
    const job = `${route}/${(await post(route, settings)).id}`;
    if (start) await post(job + start);
    return job;
  };
  /** Restores the link, and requests something that tries only once. */
  const withBankAgain = async (route, body) => {
    link.cut(false);
    await sleep(FAILED_PAUSE_MS);
    await post(route, body);
  };
  const flow = { description: HOSTILE, from: { path: "/pay" }, to: { target, path: "/in" }, settleSeconds: 0 };
  const rule = { path: "/scans", action: "archive", target, olderThanDays: 0 };

  const faults = [
    {
      name: "a flow without its partner",
      cause: withoutBank("/flows", flow, "/pay/1.xml"),
      texts: [HOSTILE, "/pay/1.xml", "the flow tries again by itself"],
      repair: () => link.cut(false),
    },
    {
      name: "a changed host key",
      cause: async () => {
        await setHostKey(OTHER_FINGERPRINT);
        await customer.store({ "/pay/2.xml": 10 });
      },
      texts: ["Bank", OTHER_FINGERPRINT, /SHA256:.*SHA256:/, HOSTILE, "1 file waits since"],
      repair: async () => {
        await setHostKey(login.hostKey);
        await until(async () => (await send("GET", `${url}/flows`, token)).items[0].status.health.owed.count, 0);
      },
    },
    {
      name: "a target that fails its test",
      cause: () => link.cut(true) ?? post(`/targets/${target}/test`, { write: false }),
      texts: ["Target", "Bank", "Repair the target"],
      repair: () => withBankAgain(`/targets/${target}/test`, { write: false }),
    },
    {
      name: "a mirror without its target",
      cause: withoutBank("/mirrors", { path: "/orders", target, prefix: "copy" }, "/orders/1.pdf"),
      texts: ["Mirror", "/orders", "the mirror tries again by itself"],
      repair: () => link.cut(false),
    },
    {
      name: "a rule that cannot archive",
      cause: withoutBank("/retention", rule, "/scans/1.pdf", "/run"),
      texts: ["Retention rule", "run the rule again"],
      repair: (job) => withBankAgain(`${job}/run`),
    },
    {
      name: "a webhook whose receiver fails",
      cause: async () => {
        status = 500;
        await post("/webhooks", { description: "ERP", url: receiver, types: ["file.created"] });
        await customer.store({ "/notice": 1 });
      },
      texts: ["ERP", "500", "Repair the receiver"],
      // The first retry may have failed too, and the second one follows five minutes later. A success hurries it.
      repair: () => {
        status = 204;
        return customer.store({ "/next notice": 1 });
      },
    },
    {
      name: "a job whose owner is disabled",
      cause: async () => {
        const keys = await customer.addUser(`${FILE_SCOPES} ${SCOPES}`);
        const own = (await send("POST", `${url}/apiaccess/auth`, "", keys)).token;
        const { id } = await customer.post("/expectations", { description: "Balance", schedule: "0 6 29 2 *" }, own);
        await customer.admin("PATCH", `/users/${keys.AccessKey}`, { enabled: false });
        return `${url}/expectations/${id}`;
      },
      texts: ["Balance", "take it over"],
      repair: (job) => send("PATCH", job, token, { enabled: true }),
    },
    {
      name: "a missed deadline",
      cause: () => post("/expectations", { description: "Prices", paths: ["/prices/**"], schedule: "* * * * *" }),
      texts: ["Prices", "0 of 1 files have arrived", "Ask the partner"],
      repair: () => customer.store({ "/prices/today.csv": 10 }),
    },
  ];
  const pages = {
    overview: await customer.open(),
    "overview on a phone": await customer.open(PHONE),
    console: await openOverview(browser, adminUrl, operatorToken),
  };
  const bucket = { kind: "s3", endpoint: process.env.ENDPOINT, bucket: "files" };
  const keys = { accessKeyId: "id", secretAccessKey: "secret" };
  let mirror;
  const lackingBackup = {
    name: "a mirror without a backup",
    cause: async () => {
      mirror = await post("/mirrors", { path: "/empty", target, prefix: "empty" });
    },
    texts: ["Backup", "no target may receive it", "filegridctl protect"],
    repair: () => send("POST", `${adminUrl}/admin/backups/protect`, operatorToken, { ...bucket, ...keys }),
  };
  // Backups concern only the operator.
  await checkFaults({ console: pages.console }, [lackingBackup]);
  await send("DELETE", `${url}/mirrors/${mirror.id}`, token);
  await checkFaults(pages, faults);
});
