// Errors in words that help: what failed, why, and what to do.

import { t } from "./texts.js";

const REASONS = {
  0: "reasonOffline",
  401: "reasonSession",
  403: "reasonRight",
  404: "reasonGone",
  408: "reasonSlow",
  409: "reasonTaken",
  410: "reasonGone",
  413: "reasonTooLarge",
  423: "reasonLocked",
  502: "reasonBusy",
  503: "reasonBusy",
};

/** Returns the reason of an error as a sentence. */
export function reasonOf(error) {
  if (error.status === undefined) return error.message;
  if (error.status === 429) return t("reasonThrottled", { count: Math.max(1, error.retryAfterS) });
  if (error.status === 507) return t(error.type === "quota-exceeded" ? "reasonQuota" : "reasonDisk");
  if (error.status in REASONS) return t(REASONS[error.status]);
  if (error.status === 400) return t("reasonRefused", { detail: error.message });
  return t("reasonServer", { id: error.requestId ?? error.status });
}
