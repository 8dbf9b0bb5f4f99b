// Dialogs that create and change a link for people without an account.

import "./share_texts.js";
import { call, post } from "/web/api.js";
import { reasonOf } from "/web/errors.js";
import { FieldError, showForm, showValues } from "/web/form_dialog.js";
import { visibleName } from "/web/format.js";
import { nameOf } from "/web/paths.js";
import { t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

/** @typedef {import("/web/form_controls.js").Field} Field */
/** @typedef {import("/web/form_controls.js").Values} Values */

/**
 * Link as `/shares` returns it.
 * @typedef {object} Share
 * @property {string} id
 * @property {string | null} url
 * @property {string[]} paths
 * @property {"read" | "upload" | "both"} access
 * @property {string} message
 * @property {string} description
 * @property {boolean} hasPassword
 * @property {boolean} enabled
 * @property {number | null} expiresAt
 * @property {number | null} maxDownloads
 * @property {number | null} maxUploads
 * @property {number | null} maxBytes
 * @property {number} createdAt
 * @property {string} createdBy
 * @property {{downloads: number, uploads: number, uploadedBytes: number, endedReason: string | null,
 *   endedCode?: string | null}} status
 */

const DAY_MS = 86_400_000;
const LIFETIMES_DAYS = [1, 7, 30, 90, 365];
const UPLOAD_BYTES = 10e9;
const PATHS_MAX_COUNT = 100;
const MESSAGE_MAX_LENGTH = 1000;

/** @param {Share} share */
export function titleOf({ paths }) {
  return paths.length === 1 ? visibleName(nameOf(paths[0])) || t("files") : t("items", { count: paths.length });
}

/**
 * @param {string} [value]
 * @returns {import("/web/form_controls.js").Field}
 */
function descriptionField(value) {
  return { name: "description", label: t("linkDescription"), value, placeholder: t("linkDescriptionPlaceholder") };
}

/**
 * @param {string} [value]
 * @returns {Field}
 */
function messageField(value) {
  const texts = { label: t("linkMessage"), hint: t("linkMessageHint"), placeholder: t("optional") };
  return { name: "message", type: "lines", value, ...texts };
}

/** @param {Values} values */
function checkMessage({ message = "" }) {
  const count = MESSAGE_MAX_LENGTH;
  if ([...message].length > count) throw new FieldError("message", t("linkMessageIsLong", { count }));
}

/**
 * Returns the fields of the limits. Each is shown if it applies to the access of the form, or else of the link.
 * @param {Partial<Share>} share
 * @returns {Field[]}
 */
function limitFields({ access: fixed = "read", maxDownloads, maxUploads, maxBytes }) {
  const showsFiles = (/** @type {Values} */ { access = fixed }) => access !== "upload";
  const takesFiles = (/** @type {Values} */ { access = fixed }) => access !== "read";
  const downloads = { type: "number", isShown: showsFiles, hint: t("linkPreviewHint") };
  const uploads = { isShown: takesFiles, isNarrow: true };
  return [
    { name: "maxDownloads", label: t("maxDownloads"), value: maxDownloads, ...downloads },
    { name: "maxBytes", label: t("maxUploadSize"), type: "size", value: maxBytes, isRequired: true, ...uploads },
    { name: "maxUploads", label: t("linkMaxFiles"), type: "number", value: maxUploads, ...uploads },
  ];
}

/**
 * Asks for the settings of a link, creates it, and shows it.
 * @param {string} title
 * @param {string[]} paths
 * @param {boolean} canUpload Offers a link for uploads.
 */
export async function askForShare(title, paths, canUpload) {
  const count = PATHS_MAX_COUNT;
  if (paths.length > count) return showToast(t("linkTooManyPaths", { count }), { isError: true });
  const accesses = ["read", "upload", "both"].map((access) => [access, t(`access_${access}`)]);
  const lifetimes = [...LIFETIMES_DAYS.map((days) => [days, t("afterDays", { count: days })]), [null, t("never")]];
  const fields = [
    canUpload && { name: "access", label: t("shareAccess"), type: "choice", value: "read", options: accesses },
    { name: "days", label: t("shareLifetime"), type: "choice", value: 7, options: lifetimes },
    descriptionField(),
    messageField(),
    { name: "password", label: t("password"), type: "secret", placeholder: t("optional") },
    ...limitFields({ maxBytes: UPLOAD_BYTES }).map((field) => ({ ...field, fold: t("linkLimits") })),
  ];
  /** @param {Values} values */
  const save = async ({ days, password, message, ...settings }) => {
    checkMessage({ message });
    if (!days && (settings.access ?? "read") !== "read") throw new FieldError("days", t("uploadLinksEnd"));
    const optional = { expiresAt: days && Date.now() + days * DAY_MS, password: password || null };
    const { url } = await post("/shares", { ...settings, ...optional, paths, message: message || undefined });
    return { url, password };
  };
  /** @param {{status?: number}} error */
  const explain = (error) => (error.status === 409 ? t("tooManyLinks") : reasonOf(error));
  const created = await showForm(title, { fields, action: t("createLink"), save, explain });
  if (!created) return;
  const values = [[t("link"), created.url], ...(created.password ? [[t("password"), created.password]] : [])];
  await showValues(t("linkIsReady"), t(created.password ? "linkPasswordText" : "linkText"), values);
}

/**
 * Lets the user change a link. Only what has changed is sent, so that a change of somebody else stays.
 * @param {Share} share
 */
export function editShare(share) {
  const takesFiles = share.access !== "read";
  const end = { isRequired: takesFiles, hint: takesFiles ? undefined : t("linkLastDayHint") };
  const password = {
    label: t(share.hasPassword ? "linkNewPassword" : "password"),
    placeholder: t(share.hasPassword ? "linkKeepsPassword" : "optional"),
    isShown: (/** @type {Values} */ { dropsPassword }) => !dropsPassword,
  };
  const fields = [
    { name: "expiresAt", label: t("linkLastDay"), type: "date", value: share.expiresAt, ...end },
    descriptionField(share.description),
    messageField(share.message),
    share.hasPassword && { name: "dropsPassword", label: t("linkDropPassword"), type: "flag" },
    { name: "password", type: "secret", ...password },
    ...limitFields(share),
  ];
  /** @type {(values: Values, changed: Values) => Promise<unknown>} */
  const save = async (_, { dropsPassword, ...changed }) => {
    checkMessage(changed);
    if (changed.expiresAt && changed.expiresAt < Date.now()) throw new FieldError("expiresAt", t("linkDayIsOver"));
    if (dropsPassword) changed.password = null;
    if (Object.keys(changed).length === 0) return;
    await call("PATCH", `/shares/${share.id}`, changed).catch((error) => {
      throw error.status === 409 && "password" in changed ? new FieldError("password", t("linkIsForeign")) : error;
    });
  };
  const title = t("linkEditTitle", { name: titleOf(share) });
  return showForm(title, { text: t("linkEditText"), fields, action: t("linkSave"), save });
}
