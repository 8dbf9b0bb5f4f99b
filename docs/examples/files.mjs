// Uploads a file to /inbox, lists the directory, and downloads the file again.
import { openAsBlob } from "node:fs";
import { writeFile } from "node:fs/promises";
import { basename } from "node:path";

const { FILEGRID_URL: server = "http://127.0.0.1:8080", AssociationKey, AccessKey, SecretKey } = process.env;
const name = basename(process.argv[2]);
const headers = {};

async function call(path, body) {
  const response = await fetch(server + path, { method: body ? "POST" : "GET", headers, body });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

const login = await call("/apiaccess/auth", new URLSearchParams({ AssociationKey, AccessKey, SecretKey }));
headers.Authorization = `Bearer ${(await login.json()).token}`;

const form = new FormData();
form.append("file", await openAsBlob(process.argv[2]), name);
form.append("meta", JSON.stringify({ files: [{ field: "file", path: "/inbox" }] }));
await call("/api/upload", form);

const files = await call("/api/list/files", new URLSearchParams({ Params: "/inbox" }));
for (const file of await files.json()) console.log(file.name, file.size);

const download = await call(`/api/download/single?path=${encodeURIComponent(`/inbox/${name}`)}`);
await writeFile(`copy of ${name}`, download.body);
