// Script of a web page that uploads files with Uppy, without a token. The page has an <input type="file">.
//
// Your application must answer /link with the URL of a signed link for one upload: see ../api/links.md.

import Uppy from "@uppy/core";
import Tus from "@uppy/tus";

// Otherwise Uppy remembers a complete upload, and skips the same file if it is chosen for another directory.
const uppy = new Uppy({ autoProceed: true }).use(Tus, { removeFingerprintOnSuccess: true });
// Each file needs a link of its own. For the same order, the application returns the same one.
uppy.addPreProcessor(async ([id]) => {
  const response = await fetch("/link");
  uppy.setFileState(id, { tus: { endpoint: await response.text() } });
});
document.querySelector("input").addEventListener("change", (event) => {
  const [file] = event.target.files;
  uppy.addFile({ name: file.name, type: file.type, data: file });
});
// For the console of the browser.
globalThis.uppy = uppy;
