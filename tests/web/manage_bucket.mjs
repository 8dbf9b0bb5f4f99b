// An administrator stores a folder in the S3 bucket whose fields are in the variable TARGET.

import assert from "node:assert";
import { execFileSync } from "node:child_process";
import { act, press, send, tokenOf } from "./browser.mjs";
import { PASSWORD, row, until, url } from "./files_customer.mjs";

const ADOPTION = "Show the bucket's files in this folder?";

export async function storeInBucket(admin) {
  const { page, customer } = admin;
  const target = JSON.parse(process.env.TARGET);
  const login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", `${target.accessKeyId}:${target.secretAccessKey}`];
  const change = (method, key) =>
    execFileSync("curl", ["-fsS", ...login, "-X", method, "-d", "", `${target.endpoint}/${target.bucket}/in/${key}`]);
  change("PUT", "old.csv");
  const token = await customer.tokenWith("target.manage mirror.manage");
  await send("POST", `${url}/targets`, token, target);
  await customer.addAccount("reader", { chroot: "/orders", accessRights: "RO" });
  await customer.addAccount("sender", { chroot: "/orders", accessRights: "WO" });
  await customer.addAccount("stranger", { chroot: "/ord" });
  const annasToken = await tokenOf(url, `anna@${customer.key}`, PASSWORD);
  await customer.post("/shares", { paths: ["/orders"], description: "Catalogue" }, annasToken);

  await page.goto(`${url}/#/`);
  await row(page, "orders").click({ button: "right" });
  await page.getByRole("menuitem", { name: "Store in a bucket" }).click();
  await admin.sees("the bucket keeps their only copy");
  await admin.check("form of a bucket");
  const prefix = admin.dialog.getByLabel("Folder in the bucket");
  assert.equal(await prefix.inputValue(), "orders");
  await admin.fill({ Folder: "/orders/2027" });
  assert.equal(await prefix.inputValue(), "orders/2027");
  await admin.fill({ "Folder in the bucket": "in", Folder: "/orders" });
  assert.equal(await prefix.inputValue(), "in");
  await press(admin.dialog, "Create");
  await admin.sees("1 file in the bucket would appear in /orders.");
  await admin.sees("only your own links");
  assert.deepEqual(await admin.dialog.locator("li").allTextContents(), ["anna", "reader", "/orders (Catalogue)"]);
  await admin.check("question about the objects of a bucket");
  await admin.answer(ADOPTION, "Cancel");
  await admin.sees("Nothing was saved.");
  assert.deepEqual((await send("GET", `${url}/mirrors`, token)).items, []);
  await press(admin.dialog, "Create");
  await admin.answer(ADOPTION, "Show the files");
  await admin.soon(admin.sees("Up to date"));
  await admin.sees("Cached on this server");

  change("PUT", "new.csv");
  await press(page, "Refresh");
  await customer.has({ "/orders/a.csv": 20, "/orders/new.csv": 0, "/orders/old.csv": 0 });

  for (const key of ["a.csv", "new.csv", "old.csv"]) change("DELETE", key);
  const [{ id }] = (await send("GET", `${url}/mirrors`, token)).items;
  change("DELETE", `../.filegrid/mirrors/${customer.key}/${id}/0`);
  await press(page, "Refresh");
  await admin.soon(admin.sees("are gone from the bucket"));
  await admin.check("details of an emptied bucket");
  await press(page, "Confirm the removal");
  await admin.answer("Confirm the removal?", "Confirm the removal");
  await customer.has({});

  await admin.open("History");
  await admin.soon(admin.seesRow("new.csv", "Change in the bucket"));

  await admin.open("Mirrors");
  await act(page, "/orders", "Edit");
  await admin.fill({ "Other programs also change the bucket": true });
  await press(admin.dialog, "Save");
  await until(async () => (await send("GET", `${url}/mirrors`, token)).items[0].refreshSeconds, null);
  await admin.submit("New mirror", { "Folder at the target": "copy" });
  await admin.sees("It downloads all of them");
  await admin.answer("Save this change?", "Save");
  await admin.soon(admin.sees("Keep its copy"));

  await admin.open("Mirrors");
  await admin.submit("Store in a bucket", { Folder: "/in/more" });
  await admin.sees("The mirror of /orders uses “in”.");
  // No object has this prefix, so only the overlap with the ordinary mirror needs an answer.
  await admin.fill({ "Folder in the bucket": "more" });
  await press(admin.dialog, "Create");
  await admin.answer("Save this change?", "Save");
  await admin.soon(admin.sees("Cached on this server"));
  // The mirror creates its folder when it starts.
  const entries = async () => (await customer.post("/api/list/entries", { recursive: true })).items;
  await until(async () => (await entries()).some(({ path }) => path === "/in/more"), true);

  const requests = [];
  page.on("request", (request) => request.url().endsWith("/mirrors") && requests.push(request));
  await page.goto(`${url}/#/`);
  await row(page, "in").waitFor();
  const count = requests.length;
  await page.goto(`${url}/#/in`);
  await row(page, "more").getByRole("gridcell", { name: "In a bucket" }).waitFor();
  assert.equal(requests.length, count);
}
