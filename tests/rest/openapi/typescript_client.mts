// Uploads a file with a client whose types openapi-typescript has generated, and prints what it downloads.
//
// Arguments: URL of the server, AssociationKey, AccessKey and SecretKey.

import createClient from "openapi-fetch";
import type { paths } from "./api.mjs";

declare const process: { argv: string[] };

const [baseUrl, AssociationKey, AccessKey, SecretKey] = process.argv.slice(2);
const client = createClient<paths>({ baseUrl });
const login = await client.POST("/apiaccess/auth", { body: { AssociationKey, AccessKey, SecretKey } });
if (login.error) throw new Error(login.error.detail);
const headers = { Authorization: `Bearer ${login.data.token}` };

const form = new FormData();
form.append("files", new Blob(["a report"]), "report.txt");
form.append("meta", JSON.stringify({ files: [{ field: "files", path: "/inbox" }] }));
const uploaded = await client.POST("/api/upload", { headers, body: {}, bodySerializer: () => form });
if (uploaded.error) throw new Error(uploaded.error.detail);

const flow = await client.POST("/flows", { headers, body: { from: { path: "/orders" }, to: { path: "/erp" } } });
if (flow.error) throw new Error(flow.error.detail);

// Each resource can be created with only its required fields. These requests are compiled, but not sent.
export const creations = [
  () => client.POST("/ftpaccounts/create", { body: { Username: "acme", Role: "partner", Password: "a" } }),
  () => client.POST("/roles", { body: { name: "reader", accessRights: "RO" } }),
  () => client.POST("/brands", { body: { name: "Acme" } }),
  () => client.POST("/expectations", { body: { schedule: "0 6 * * *" } }),
  () => client.POST("/keys", { body: { name: "Own", generate: "curve25519" } }),
  () => client.POST("/mirrors", { body: { target: "id" } }),
  () => client.POST("/providers", { body: { name: "Acme", kind: "ldap", rules: [{ group: "*" }] } }),
  () => client.POST("/retention", { body: { path: "/done", action: "delete" } }),
  () => client.POST("/shares", { body: { paths: ["/inbox"] } }),
  () => client.POST("/targets", { body: { name: "Store", kind: "s3", bucket: "files" } }),
  () => client.POST("/users", { body: { scopes: "file.read" } }),
  () => client.POST("/webhooks", { body: { url: "https://erp.example.com" } }),
];

const query = { path: "/inbox/report.txt" };
const stored = await client.GET("/api/download/single", { headers, params: { query }, parseAs: "text" });
console.log(stored.data);
