// What associations have set up to run by itself. The operator watches it, and cannot change it.

import { ASSOCIATION_COLUMN, associationLink, associationName, learnNames } from "./console_names.js";
import { siteAt } from "./console_parts.js";
import { readPages } from "/web/api.js";
import { EXPECTATIONS } from "/web/expectations.js";
import { FLOWS } from "/web/flows.js";
import { MIRRORS } from "/web/mirrors.js";
import { RETENTION } from "/web/retention.js";
import { t } from "/web/texts.js";
import { WEBHOOKS } from "/web/webhooks.js";

/** @typedef {import("/web/resource_types.js").Resource} Resource */

export const AUTOMATION = [FLOWS, EXPECTATIONS, WEBHOOKS, MIRRORS, RETENTION];

/** @param {Resource} resource */
export function overviewSite({ name }) {
  return siteAt(name, {
    isOverview: true,
    complete: learnNames,
    related: async (other) => (await readPages(`/admin/${other}`, Infinity)).items,
    columns: [ASSOCIATION_COLUMN],
    facts: ({ associationKey }) => [[t("association"), associationLink(associationKey)]],
    textsOf: ({ associationKey }) => [associationName(associationKey)],
  });
}
