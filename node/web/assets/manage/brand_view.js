// Name and logo of an association, of which it has at most one.

import { refreshSession } from "/web/api.js";
import { button, element } from "/web/dom.js";
import { visibleName } from "/web/format.js";
import { brandMark } from "/web/icons.js";
import { LiveView, updateChildren } from "/web/table.js";
import { Collection } from "./collection.js";
import { wordsOf } from "./resource_words.js";

/** @typedef {import("./resource_types.js").Item} Item */

const say = wordsOf("brands", {
  text: [
    "Your name and logo appear in the web client, and on the pages of your shared links.",
    "Ihr Name und Logo erscheinen im Web-Client und auf den Seiten Ihrer geteilten Links.",
  ],
  add: ["Set name and logo", "Name und Logo festlegen"],
  deleteText: ["The pages then show no name or logo.", "Die Seiten zeigen dann weder Name noch Logo."],
  logo: ["Logo", "Logo"],
  logoHint: ["PNG, JPEG, WebP or SVG. It is scaled down.", "PNG, JPEG, WebP oder SVG. Es wird verkleinert."],
  logoFault: ["This file is not a picture that can be used.", "Diese Datei ist kein verwendbares Bild."],
  chooseLogo: ["Choose a picture", "Bild auswählen"],
  removeLogo: ["Remove the logo", "Logo entfernen"],
  needsTop: [
    "Only an administrator of all folders can set the brand.",
    "Nur ein Administrator aller Ordner kann die Marke festlegen.",
  ],
});

/** Length of the longest `data:` URL that the server accepts. */
const LOGO_MAX_LENGTH = 12_000;
/** Pixels of the longer side, of which the first that fits is used. */
const LOGO_SIZES = [320, 240, 160, 120, 80, 48];

/**
 * Returns a picture as a `data:` URL that the server accepts.
 * @param {File} file
 */
async function logoOf(file) {
  const image = new Image();
  image.src = await new Promise((resolve, reject) => {
    const reader = Object.assign(new FileReader(), { onload: () => resolve(String(reader.result)), onerror: reject });
    reader.readAsDataURL(file);
  });
  await image.decode();
  if (image.src.length <= LOGO_MAX_LENGTH && /^image\/(png|jpeg|webp|svg\+xml)$/.test(file.type)) return image.src;
  for (const size of LOGO_SIZES) {
    const scale = size / Math.max(image.width, image.height);
    const [width, height] = [image.width, image.height].map((side) => Math.ceil(side * scale));
    const canvas = element("canvas", { width, height });
    Object.assign(canvas.getContext("2d"), { imageSmoothingQuality: "high" }).drawImage(image, 0, 0, width, height);
    // A browser that cannot write WebP writes PNG.
    const url = canvas.toDataURL("image/webp", 0.9);
    if (url.length <= LOGO_MAX_LENGTH) return url;
  }
  throw new Error("the logo is too large");
}

/** @type {import("/web/form_controls.js").Control} */
function logoControl({ label, value }, shared) {
  let logo = value ?? null;
  const picture = element("img", { alt: label });
  const error = element("p", { class: "field-error", role: "alert" });
  /** @param {string | null} url */
  const show = (url) => {
    logo = url;
    picture.hidden = remover.hidden = !url;
    if (url) picture.src = url;
    error.replaceChildren();
  };
  const onchange = async () => {
    const [file] = input.files;
    if (file) await logoOf(file).then(show, () => error.replaceChildren(say("logoFault")));
    input.value = "";
  };
  const input = element("input", { type: "file", accept: "image/*", hidden: true, onchange });
  const chooser = button("upload", say("chooseLogo"), () => input.click());
  const remover = button(null, say("removeLogo"), () => {
    show(null);
    chooser.focus();
  });
  show(logo);
  const line = element("div", { class: "logo-field" }, picture, chooser, remover, input);
  return { node: element("fieldset", shared, element("legend", {}, label), line, error), read: () => logo };
}

/** @type {import("./resource_types.js").Resource} */
const BRANDS = {
  name: "brands",
  say,
  nameOf: ({ name }) => name,
  columns: () => [],
  settings: () => [
    { name: "name", isRequired: true },
    { name: "logo", control: logoControl },
  ],
  faults: [{ code: "root-restricted", text: "needsTop" }],
};

/**
 * @param {HTMLElement} opener
 * @param {import("./resource_types.js").Site} site
 */
export function brandView(opener, site) {
  const at = new Collection(BRANDS, site);
  const [card, tools] = [element("div", { class: "brand-card", hidden: true }), element("div", { class: "tools" })];
  /** @type {Item | undefined} */
  let brand;
  const run = (/** @type {string} */ name) => brand && at.actionsOf(brand).find((one) => one.label === name)?.run();
  const refresh = async () => {
    [brand] = (await at.list(1)).items;
    const logo = brand?.logo ? element("img", { src: brand.logo, alt: say("logo") }) : brandMark();
    updateChildren(card, [logo, element("span", {}, visibleName(brand?.name ?? "filegrid"))]);
    card.hidden = false;
    const adder = button("plus", say("add"), () => at.run(() => at.add()), { class: "button main" });
    const actions = brand && at.actionsOf(brand).filter(({ label }) => label !== say("disable"));
    updateChildren(tools, actions?.map(({ icon, label }) => button(icon, label, () => run(label))) ?? [adder]);
  };
  const [title, text, parts] = [say("title"), say("text"), [{ root: card, refresh }]];
  const view = new LiveView({ opener, title, text, tools: [tools], parts, explain: at.explain });
  view.root.classList.add("resource-view");
  // The navigation shows the brand too.
  at.refresh = async () => void (await Promise.allSettled([view.refresh(), refreshSession()]));
  return view;
}
