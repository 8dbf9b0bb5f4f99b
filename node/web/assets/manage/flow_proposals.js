// Values that the form of a new flow proposes, so that the flow also works when a name comes a second time.

import { can, session } from "/web/api.js";
import { hasVersion } from "./cluster_version.js";

/** @typedef {import("./resource_types.js").Item} Item */

/**
 * Returns the names in the source folder's path, or none if that folder is at a partner.
 * @param {Item} values
 * @returns {string[]}
 */
function localSource({ "from.target": target, "from.path": path = "" }) {
  return target ? [] : path.split("/").filter(Boolean);
}

/**
 * Returns the functions that propose values, by the name of their setting.
 * @returns {Record<string, (values: Item) => any>}
 */
export function flowProposals() {
  const holdsVersions = hasVersion(session.me?.clusterVersion, "0.5");
  return {
    // A source that stays blocks the next upload of its name by a partner, who may not overwrite.
    after: (values) => (can("file.rename") && localSource(values).length > 0 ? "move" : "keep"),
    // Below the sender's root, the moved files would fill the sender's quota.
    donePath: (values) => ["/done", ...localSource(values)].join("/"),
    everyVersion: (values) => holdsVersions && Boolean(values["to.target"]),
    // Versions follow each other before the partner collects them: "fail" would stop one, and "replace" destroy one.
    ifExists: (values) => (values.everyVersion && !values["from.target"] ? "rename" : "fail"),
  };
}
