// Dialog that creates a link for people without an account.

import { post } from "/web/api.js";
import { reasonOf } from "/web/errors.js";
import { showForm, showValues } from "/web/form_dialog.js";
import { t } from "/web/texts.js";

const DAY_MS = 86_400_000;
const LIFETIMES_DAYS = [1, 7, 30, 90, 365];
const UPLOAD_BYTES = 10e9;

/** Asks for the settings of a link to `paths`, creates it, and shows it. `canUpload` offers a link for uploads. */
export async function askForShare(title, paths, canUpload) {
  const takesFiles = ({ access = "read" }) => access !== "read";
  const accesses = ["read", "upload", "both"].map((access) => [access, t(`access_${access}`)]);
  const lifetimes = [...LIFETIMES_DAYS.map((count) => [count, t("afterDays", { count })]), [null, t("never")]];
  const fields = [
    canUpload && { name: "access", label: t("shareAccess"), type: "choice", value: "read", options: accesses },
    { name: "days", label: t("shareLifetime"), type: "choice", value: 7, options: lifetimes },
    { name: "password", label: t("password"), type: "password", placeholder: t("optional") },
    { name: "maxDownloads", label: t("maxDownloads"), type: "number", isShown: ({ access }) => access !== "upload" },
    {
      name: "maxBytes",
      label: t("maxUploadSize"),
      type: "size",
      value: UPLOAD_BYTES,
      placeholder: "",
      isShown: takesFiles,
    },
  ];
  const save = ({ days, password, ...settings }) => {
    if (!days && takesFiles(settings)) throw new Error(t("uploadLinksEnd"));
    const expiresAt = days && Date.now() + days * DAY_MS;
    return post("/shares", { ...settings, paths, expiresAt, password: password || null });
  };
  const explain = (error) => (error.status === 409 ? t("tooManyLinks") : reasonOf(error));
  const share = await showForm(title, { fields, action: t("createLink"), save, explain });
  if (share) await showValues(t("linkIsReady"), t("linkText"), [[t("link"), share.url]]);
}
