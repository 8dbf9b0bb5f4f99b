// Limits, which associations and accounts have alike.

import { formatNumber, formatSpeed } from "/web/format.js";
import { t } from "/web/texts.js";

/** Returns the fields of a form for the limits of an object. */
export function limitFields(limits) {
  const speed = { type: "size", unit: "MB", suffix: "/s" };
  const field = (name, options) => ({ name, label: t(name), value: limits[name], isNarrow: true, ...options });
  return [
    field("maxBytes", { type: "size" }),
    field("maxFiles", { type: "number" }),
    field("uploadBytesPerSecond", speed),
    field("downloadBytesPerSecond", speed),
    field("maxSessions", { type: "number" }),
    field("allowedNetworks", { value: limits.allowedNetworks?.join(", "), placeholder: t("allNetworks") }),
  ];
}

/** Returns the values of such a form as the API expects them. */
export function withLimits({ allowedNetworks, ...values }) {
  return { ...values, allowedNetworks: allowedNetworks?.split(/[\s,]+/).filter(Boolean) };
}

/** Returns the limits that an object has, other than quotas, as `[label, value]`. */
export function limitFacts({ maxSessions, uploadBytesPerSecond, downloadBytesPerSecond, allowedNetworks }) {
  return [
    maxSessions && [t("maxSessions"), formatNumber(maxSessions)],
    uploadBytesPerSecond && [t("uploadBytesPerSecond"), formatSpeed(uploadBytesPerSecond)],
    downloadBytesPerSecond && [t("downloadBytesPerSecond"), formatSpeed(downloadBytesPerSecond)],
    allowedNetworks.length > 0 && [t("allowedNetworks"), allowedNetworks.join(", ")],
  ];
}
