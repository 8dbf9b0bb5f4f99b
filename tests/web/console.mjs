// Does the tasks of an operator in the console, in Chromium.
//
// Arguments: URL of the console, token of the first operator, URL of the REST API, port of FTP, an empty directory in
// which storage targets may be, and the group of checks. Webhooks and providers may be on this machine. For the group
// `nodes`, the node refuses uploads for lack of space. `cluster` and `outage` need the two nodes of
// `tests/cluster/groups/lists.rs`.

import { withBrowser } from "./browser.mjs";
import { checkAutomation } from "./console_automation.mjs";
import { checkBackups } from "./console_backups.mjs";
import { checkCustomers } from "./console_customers.mjs";
import { checkCluster, checkNodes, checkOutage } from "./console_nodes.mjs";
import { checkRoles } from "./console_roles.mjs";
import { group } from "./console_steps.mjs";
import { checkSupport } from "./console_support.mjs";

const GROUPS = {
  nodes: checkNodes,
  cluster: checkCluster,
  outage: checkOutage,
  customers: checkCustomers,
  support: checkSupport,
  automation: checkAutomation,
  roles: checkRoles,
  backups: checkBackups,
};

await withBrowser(GROUPS[group]);
