// Views of the webhooks of all associations, and of the deliveries of one.

import { call, readPages } from "/web/api.js";
import { associationLink, associationName, banners, consoleView, facts, section, withNames } from "./console_parts.js";
import { element } from "/web/dom.js";
import { formatNumber, visibleName } from "/web/format.js";
import { Table, badge, timeOf, twoLines } from "/web/table.js";
import { t } from "/web/texts.js";
import { showToast } from "/web/toasts.js";

const ROUTE = "/admin/webhooks";
const TONES = { delivered: "good", pending: "warn", failed: "bad" };

/** Returns true if a webhook fails, or has stopped although nobody has disabled it. */
export function isWebhookInTrouble({ enabled, disabledReason, status }) {
  return Boolean(disabledReason || (enabled && (status?.stoppedReason || status?.failingSince)));
}

/** Returns the reason of a failure or stop of a webhook or mirror. */
export function troubleOf({ disabledReason, status }) {
  return disabledReason ?? status?.stoppedReason ?? status?.lastError;
}

function stateOf(webhook) {
  if (isWebhookInTrouble(webhook)) return badge("bad", t("failing"));
  if (!webhook.enabled) return badge("idle", t("disabled"));
  return webhook.status ? badge("good", t("working")) : badge("warn", t("unknown"));
}

const waitingOf = ({ status }) => (status ? formatNumber(status.pending + status.lag) : "–");

export function webhooksView(opener) {
  const link = ({ id, url }) => element("a", { href: `#webhooks/${id}` }, visibleName(url));
  const table = new Table({
    label: t("webhooks"),
    read: async (pageCount) => withNames(await readPages(ROUTE, pageCount)),
    emptyText: t("noWebhooks"),
    columns: [
      { label: t("receiver"), kind: "wide", show: (webhook) => twoLines(link(webhook), webhook.description) },
      { label: t("association"), kind: "wide", show: ({ associationKey }) => associationLink(associationKey) },
      {
        label: t("state"),
        kind: "wide",
        show: (one) => twoLines(stateOf(one), isWebhookInTrouble(one) && troubleOf(one)),
      },
      { label: t("waitingEvents"), kind: "number", show: waitingOf },
    ],
  });
  const tools = [
    table.filterField(({ url, description, associationKey: key }) => [url, description, associationName(key)]),
  ];
  return consoleView({ opener, title: t("webhooks"), text: t("webhooksText"), tools, parts: [table] });
}

function lastAttemptOf({ attempts }) {
  const last = attempts.at(-1);
  if (!last) return "–";
  const result = last.error ?? t("statusAfter", { status: String(last.status), count: last.durationMs });
  return twoLines(result, last.error && last.reply.slice(0, 200));
}

export function webhookView(opener, id) {
  const route = `${ROUTE}/${id}`;
  const [warnings, details] = [banners(), facts()];
  const refresh = async () => {
    const webhook = await call("GET", route);
    await withNames({ items: [webhook] });
    view.heading.textContent = visibleName(webhook.url);
    warnings.show([isWebhookInTrouble(webhook) && ["bad", troubleOf(webhook) ?? t("failing")]]);
    details.show([
      [t("state"), stateOf(webhook)],
      [t("association"), associationLink(webhook.associationKey)],
      [t("waitingEvents"), waitingOf(webhook)],
      [t("eventTypes"), webhook.types.join(", ") || t("all")],
      [t("paths"), webhook.paths.join(", ") || t("all")],
      webhook.status?.failingSince && [t("failingSince"), timeOf(webhook.status.failingSince)],
    ]);
  };
  const retry = async (delivery) => {
    await call("POST", `${route}/deliveries/${encodeURIComponent(delivery.id)}/retry`);
    showToast(t("sendsAgain"));
  };
  const states = ["", ...Object.keys(TONES)].map((value) =>
    element("option", { value }, t(value ? `delivery_${value}` : "all")),
  );
  const state = element(
    "select",
    { class: "button small", "aria-label": t("state"), onchange: () => view.refresh() },
    states,
  );
  const deliveries = new Table({
    label: t("deliveries"),
    read: (pageCount) => readPages(`${route}/deliveries${state.value && `?state=${state.value}`}`, pageCount),
    emptyText: t("noDeliveries"),
    nameOf: ({ path, type }) => path ?? type,
    columns: [
      { label: t("event"), kind: "wide", show: ({ type, path }) => twoLines(path ?? type, path && type) },
      {
        label: t("state"),
        show: (one) =>
          twoLines(
            badge(TONES[one.state], t(`delivery_${one.state}`)),
            t("attemptCount", { count: one.attempts.length }),
          ),
      },
      { label: t("lastAttempt"), kind: "wide", show: lastAttemptOf },
      { label: t("created"), show: ({ createdAt }) => timeOf(createdAt) },
      { label: t("nextAttempt"), show: ({ nextAttemptAt }) => timeOf(nextAttemptAt) },
    ],
    actions: (delivery) => [{ icon: "send", label: t("sendAgain"), run: () => view.run(() => retry(delivery)) }],
  });
  const parts = [warnings, { root: details.root, refresh }, section(t("deliveries"), deliveries, state)];
  const view = consoleView({ opener, title: t("webhook"), parts });
  return view;
}
