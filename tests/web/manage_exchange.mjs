// An exchange that is set up by the pages alone, and the jobs of flows that need a decision.

import assert from "node:assert";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { HOSTILE, act, press } from "./browser.mjs";
import { entry, until } from "./files_customer.mjs";
import { sftp } from "./login_clients.mjs";
import { serve } from "./manage_steps.mjs";

const ORDER = "id;sum\n1;99\n";

export async function setUpExchange(admin) {
  const { page, customer } = admin;
  await admin.open("Accounts");
  await admin.submit("New account", { Name: "acme", Folder: "/acme" });
  const card = await admin.takeValues("Connection details of acme");

  await admin.open("Flows");
  const flow = { Description: "Orders", "From folder": "/acme", "To folder": "/acme/in", "Only files named": "*.csv" };
  await admin.submit("New flow", flow, "form of a flow");
  await admin.sees("The flow would take its own results.");
  await admin.fill({ "To folder": "/orders", Afterwards: "Delete the source" });
  await press(page, "Create");
  await admin.answer("Let this flow remove data?", "Save");
  await admin.sees("No file is waiting.");

  await admin.open("Expectations");
  const expectation = { Description: HOSTILE, Files: "/orders/*.csv", Deadline: "Monday to Friday" };
  await admin.submit("New expectation", { ...expectation, "Time of day": "07:30" }, "form of an expectation");
  await admin.seesRow(HOSTILE, "Monday to Friday at 07:30");
  await admin.check("expectations");

  const directory = mkdtempSync(join(tmpdir(), "exchange"));
  writeFileSync(join(directory, "order.csv"), ORDER);
  const target = { directory, port: card["SFTP port"], login: card.Login };
  const { isSuccess, output } = await sftp(target, { password: card.Password }, "put order.csv");
  rmSync(directory, { recursive: true });
  assert(isSuccess, output);
  await customer.has({ "/orders/order.csv": ORDER.length });

  await admin.open("History");
  await admin.soon(admin.seesRow("File arrived", "/acme/order.csv", "acme", "SFTP"));
  await admin.soon(admin.seesRow("Job done", "/acme/order.csv", "→ /orders/order.csv"));
  await admin.check("history of an exchange");
}

export async function decideFailedJobs(admin) {
  const { page, customer } = admin;
  await admin.open("OpenPGP keys");
  await admin.submit("New key", { Name: HOSTILE, Origin: "Generate (Curve25519)" });
  assert.match((await admin.takeValues("Public key", "public key"))["Public key"], /^-----BEGIN PGP PUBLIC/);

  await customer.store({ [`/zips/${HOSTILE}`]: 10, "/zips/b.zip": 10 });
  await admin.open("Flows");
  await press(page, "New flow");
  await admin.fill({ "From folder": "/zips", "To folder": "/sealed" });
  // These hints arrive late, and could move a button away in the middle of a click.
  await admin.dialog.getByText("This folder exists, with 2 files.").waitFor();
  await admin.dialog.getByText("This folder does not exist yet.").waitFor();
  await admin.fill({ "Unpack, encrypt, check": true });
  await press(page, "Add a step");
  await press(page, "Add a step");
  await admin.fill({ Action: "Encrypt", [HOSTILE]: true }, page.getByRole("group", { name: "Step 2" }));
  await admin.check("steps of a flow");
  await press(page, "Create");
  await admin.answer("Send 2 existing files", "Send them");
  await admin.soon(admin.sees("2 jobs have failed"));
  await admin.seesRow(HOSTILE, "Failed");
  await admin.check("failed jobs");
  await act(page, "/zips/b.zip", "Give up");
  await admin.answer("Give up “/zips/b.zip”?", "Give up");
  await admin.open("Flows");
  await admin.seesRow("Unpack ZIP → Encrypt", "1 job has failed");
  await admin.check("flows");

  await entry(page, "/zips → /sealed").click();
  await press(page, "Edit");
  await admin.fill({ "Unpack, encrypt, check": true });
  await press(page, "Remove Step 1");
  await press(page, "Save");
  await admin.dialog.waitFor({ state: "detached" });
  await press(page, "Retry all");
  const sealed = async () => (await customer.files()).map(({ path }) => path).filter((path) => /^\/sealed/.test(path));
  await until(sealed, [`/sealed/${HOSTILE}.pgp`]);
}

/** The object store loses its reply to the first and third write, and does not show the object. */
export async function decideUncertainJob(admin) {
  const { page, customer } = admin;
  let writeCount = 0;
  const store = await serve((request, response) => {
    if (request.method !== "PUT") return response.writeHead(404).end();
    if (request.headers["x-amz-server-side-encryption-aws-kms-key-id"] !== "bank") return response.writeHead(403).end();
    return (writeCount += 1) % 2 === 1 ? response.destroy() : response.writeHead(200, { ETag: '"1"' }).end();
  });
  await admin.open("Targets");
  const address = { Name: "Bank", Kind: "S3 or compatible", "URL of the store": store, Bucket: "inbox" };
  const encryption = { "More settings": true, "Server-side encryption": "aws:kms", "KMS key": "bank" };
  await admin.submit("New target", { ...address, "Access key ID": "id", "Secret access key": "secret", ...encryption });
  await page.getByRole("heading", { name: "Bank" }).waitFor();
  await customer.store({ "/out/payment.xml": 40 });
  await admin.open("Flows");
  await admin.submit("New flow", { "From folder": "/out", Destination: "Bank", "To folder": "/" }, "flow to a target");
  await admin.answer("Send 1 existing file to Bank?", "Send them");
  await admin.soon(admin.seesRow("/out/payment.xml", "Uncertain"));
  await act(page, "/out/payment.xml", "It has not arrived");
  await admin.sees("would then get it twice");
  await admin.check("uncertain job");
  assert.equal(writeCount, 1);
  await admin.answer("again?", "Send again");
  await admin.soon(admin.sees("No file is waiting."));
  assert.equal(writeCount, 2);

  await customer.store({ "/out/salary.xml": 40 });
  await admin.soon(admin.seesRow("/out/salary.xml", "Uncertain"));
  await act(page, "/out/salary.xml", "It has arrived");
  await admin.answer("arrived?", "It has arrived");
  await admin.soon(admin.sees("No file is waiting."));
  assert.equal(writeCount, 3);
  await admin.open("History");
  await admin.soon(admin.seesRow("Job decided", "/out/salary.xml", "arrival confirmed", "anna"));
}
