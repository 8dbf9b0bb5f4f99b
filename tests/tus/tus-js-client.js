// Uploads a file with tus-js-client, the official client for JavaScript, and its default options.
// Arguments: URL of the route, token, path of the file, optional number of parallel parts.
// Prints the number of requests that failed.

const { createReadStream } = require("node:fs");
const { basename } = require("node:path");
const { Upload, defaultOptions } = require("tus-js-client");

const [endpoint, token, path, parts = "1"] = process.argv.slice(2);
let failures = 0;
const upload = new Upload(createReadStream(path), {
  endpoint,
  parallelUploads: Number(parts),
  headers: { Authorization: `Bearer ${token}` },
  metadata: { filename: basename(path), filetype: "application/octet-stream" },
  onShouldRetry(error, attempt, options) {
    failures += 1;
    return defaultOptions.onShouldRetry(error, attempt, options);
  },
  onError(error) {
    console.error(error);
    process.exitCode = 1;
  },
  onSuccess() {
    console.log(failures);
  },
});
upload.start();
