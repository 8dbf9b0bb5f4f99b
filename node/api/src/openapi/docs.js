// Shows the OpenAPI document of this server. All its texts become text nodes, so that none can run as a script.
//
// `element`, `byId`, `tryButton` and `watchSender` are those of `docs_try.js`.

let api;

/** Returns the nodes of a line with `code` and [links](https://…). */
function inline(line) {
  return line.split(/(`[^`]+`|\[[^\]]+\]\(https:[^)]+\))/).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("`")) return element("code", {}, part.slice(1, -1));
    const [text, url] = part.slice(1, -1).split("](");
    return element("a", { href: url }, text);
  });
}

/** Returns the paragraphs and lists of a description. */
function blocks(description = "") {
  return description.split("\n\n").filter(Boolean).map((block) => {
    if (!block.startsWith("- ")) return element("p", {}, ...inline(block));
    const lines = block.split("\n").map((line) => element("li", {}, ...inline(line.slice(2))));
    return element("ul", {}, ...lines);
  });
}

/** Follows a reference. The fields beside it replace those of its target. */
function resolve(object) {
  const { $ref, ...others } = object;
  if (!$ref) return object;
  const target = $ref.split("/").slice(1).reduce((parent, key) => parent[key], api);
  return { ...resolve(target), ...others };
}

/** Returns the type of a schema as text. */
function typeOf(schema) {
  const { type = "any value", items, anyOf, enum: values, const: value, format } = resolve(schema);
  if (anyOf) return anyOf.map(typeOf).join(" or ");
  if (value !== undefined) return JSON.stringify(value);
  if (values) return values.map((known) => JSON.stringify(known)).join(" | ");
  if (format === "binary") return "file";
  const names = [type].flat().map((name) => (name === "array" ? `list of ${typeOf(items)}` : name));
  return names.join(" or ");
}

/** Returns an entry of a definition list. */
function entry(name, facts, ...details) {
  const term = element("dt", {}, element("code", {}, name), " ", element("small", {}, facts));
  return [term, element("dd", {}, ...details)];
}

/** Returns the fields of a schema as entries. The name of a field in an inner object begins with its path. */
function fields(schema, isRequest, path = "") {
  const { properties = {}, required = [], items } = resolve(schema);
  if (items) return fields(items, isRequest, `${path}[]`);
  return Object.entries(properties).flatMap(([name, property]) => {
    const inner = path ? `${path}.${name}` : name;
    const isRequired = isRequest && required.includes(name);
    const facts = typeOf(property) + (isRequired ? ", required" : "");
    const { description } = resolve(property);
    return [...entry(inner, facts, ...blocks(description)), ...fields(property, isRequest, inner)];
  });
}

/** Returns the media types of a body, each with its fields and an example. */
function content(media = {}, isRequest) {
  return Object.entries(media).flatMap(([type, { schema = {}, example }]) => {
    const nodes = [element("p", {}, element("code", {}, type))];
    const entries = fields(schema, isRequest);
    if (entries.length > 0) nodes.push(element("dl", {}, ...entries));
    if (example !== undefined) nodes.push(element("pre", {}, JSON.stringify(example, null, 2)));
    return nodes;
  });
}

function parameterList(parameters) {
  const entries = parameters.flatMap(({ name, in: place, required, schema, description }) => {
    const facts = `${place}, ${typeOf(schema)}${required ? ", required" : ""}`;
    return entry(name, facts, ...blocks(description));
  });
  return entries.length > 0 ? [element("h4", {}, "Parameters"), element("dl", {}, ...entries)] : [];
}

/** Returns the responses. All errors have the same body, which the last section of the page describes. */
function responseList(responses) {
  const entries = Object.entries(responses).flatMap(([status, response]) => {
    if (response.$ref === "#/components/responses/Error" && status === "default") return [];
    const { description, headers = {}, content: media } = resolve(response);
    const fieldList = Object.entries(headers).flatMap(([name, reference]) => {
      const header = resolve(reference);
      return entry(name, `header, ${typeOf(header.schema)}`, ...blocks(header.description));
    });
    const details = blocks(description);
    if (fieldList.length > 0) details.push(element("dl", {}, ...fieldList));
    if (!status.startsWith("4")) details.push(...content(media, false));
    return entry(status, "", ...details);
  });
  return [element("h4", {}, "Responses"), element("dl", {}, ...entries)];
}

/** Returns a command for the shell that sends the example of a request. */
function command(method, path, { security, requestBody = {} }, parameters) {
  const quote = (text) => `'${text.replaceAll("'", "'\\''")}'`;
  const [options, query] = [[], []];
  if (security.length > 0) options.push('-H "Authorization: Bearer $TOKEN"');
  let url = api.servers[0].url.replace(/\/$/, "") + path;
  for (const { name, in: place, required, example, schema } of parameters) {
    const value = example ?? (required ? (resolve(schema).enum?.[0] ?? name.toUpperCase()) : undefined);
    if (value === undefined) continue;
    if (place === "path") url = url.replace(`{${name}}`, value);
    if (place === "query") query.push(`${name}=${encodeURIComponent(value)}`);
    if (place === "header") options.push(`-H ${quote(`${name}: ${value}`)}`);
  }
  const body = resolve(requestBody);
  const [type, media = {}] = Object.entries(body.content ?? {})[0] ?? [];
  if (type === "application/json") {
    options.push(`--json ${quote(JSON.stringify(media.example ?? {}))}`);
  } else if (type === "multipart/form-data") {
    for (const [name, value] of Object.entries(media.example ?? {})) {
      const part = name === "meta" ? JSON.stringify(value) : `@${value}`;
      options.push(`-F ${quote(`${name}=${part}`)}`);
    }
  } else if (body.required) {
    options.push(`-H ${quote(`Content-Type: ${type}`)}`, "--data-binary @report.pdf");
  }
  const verb = { get: "", head: "-I " }[method] ?? `-X ${method.toUpperCase()} `;
  const target = quote(url + (query.length > 0 ? `?${query.join("&")}` : ""));
  return [`curl -sS ${verb}${target}`, ...options].join(" \\\n  ");
}

/** Returns the scopes that a request needs, as text. */
function access({ security }) {
  if (security.length === 0) return "Needs no token.";
  const scopes = security.map(({ token }) => token.join(" and ")).filter(Boolean);
  return scopes.length > 0 ? `Needs the scope ${scopes.join(", or ")}.` : "Needs a token.";
}

/** Returns a route as its form needs it. */
function routeOf(method, path, { operationId, security, requestBody = {} }, parameters) {
  const [type, media] = Object.entries(resolve(requestBody).content ?? {})[0] ?? [];
  return {
    id: operationId,
    method: method.toUpperCase(),
    path,
    isPublic: security.length === 0,
    parameters: parameters.map((parameter) => ({ ...parameter, schema: resolve(parameter.schema) })),
    body: type ? { type, example: media.example } : null,
  };
}

/** Returns a route, or a message to a webhook, which opens to show its details. */
function operation(method, path, item, facts) {
  const parameters = [...(item.parameters ?? []), ...(facts.parameters ?? [])].map((one) => resolve(one));
  const isRoute = facts.security !== undefined;
  const name = [element("code", {}, path), " ", element("small", {}, ...inline(facts.summary))];
  if (isRoute) name.unshift(element("span", { class: `method ${method}` }, method.toUpperCase()), " ");
  const body = resolve(facts.requestBody ?? {}).content;
  const details = [...blocks(facts.description)];
  if (isRoute) {
    details.push(element("p", {}, access(facts)));
    details.push(element("pre", {}, command(method, path, facts, parameters)));
    details.push(tryButton(routeOf(method, path, facts, parameters)));
  }
  details.push(...parameterList(parameters));
  if (body) details.push(element("h4", {}, "Request"), ...content(body, isRoute));
  details.push(...responseList(facts.responses));
  const summary = element("summary", {}, element("h3", {}, ...name));
  // The URL of the page then leads here, also for others.
  summary.addEventListener("click", () => history.replaceState(null, "", `#${facts.operationId}`));
  return element("details", { id: facts.operationId }, summary, element("div", {}, ...details));
}

/** Adds a section to the page, and a link to it. */
function addSection(title, description, children) {
  const id = title.toLowerCase().replaceAll(" ", "-");
  const heading = element("h2", { id }, title);
  const section = element("section", { "aria-labelledby": id }, heading, ...blocks(description), ...children);
  byId("content").append(section);
  byId("sections").firstChild.append(element("li", {}, element("a", { href: `#${id}` }, title)));
}

/** Returns the operations of some paths that have a tag. */
function operations(paths, hasTag) {
  return Object.entries(paths).flatMap(([path, item]) => {
    const found = Object.entries(item).filter(([name, facts]) => name !== "parameters" && hasTag(facts));
    return found.map(([method, facts]) => operation(method, path, item, facts));
  });
}

function showDocument() {
  const { responses, schemas, securitySchemes } = api.components;
  byId("version").textContent = api.info.version;
  byId("sections").append(element("ul", {}));
  byId("intro").append(...blocks(api.info.description));
  // The listener of operators has the console at its root.
  if (!api.paths["/apiaccess/login"]) byId("home").textContent = "Console";
  for (const { name, description } of api.tags) {
    const intro = name === "Login" ? `${description}\n\n${securitySchemes.token.description}` : description;
    addSection(name, intro, operations(api.paths, ({ tags }) => tags.includes(name)));
  }
  if (api.webhooks) {
    const intro = "A webhook receives these messages, each as a `POST` request.";
    addSection("Messages to webhooks", intro, operations(api.webhooks, () => true));
  }
  const statuses = Object.entries(responses.Error["x-statuses"]);
  const entries = statuses.flatMap(([status, cause]) => entry(status, "", ...blocks(cause)));
  const problem = element("dl", {}, ...fields(schemas.Problem, false));
  const codes = Object.entries(responses.Error["x-codes"]).flatMap(([code, { status, description }]) =>
    entry(code, String(status), ...blocks(description)),
  );
  const body = [element("h3", {}, "Body"), problem, element("h3", {}, "Codes"), element("dl", {}, ...codes)];
  addSection("Errors", responses.Error.description, [element("dl", {}, ...entries), ...body]);
}

/** Hides the routes that lack one of the words in the filter. */
function applyFilter() {
  const words = byId("filter").value.toLowerCase().split(" ").filter(Boolean);
  let count = 0;
  for (const section of document.querySelectorAll("section")) {
    const routes = [...section.querySelectorAll("details")];
    for (const route of routes) {
      const text = route.textContent.toLowerCase();
      route.hidden = !words.every((word) => text.includes(word));
    }
    const shown = routes.filter((route) => !route.hidden).length;
    section.hidden = words.length > 0 && shown === 0;
    count += shown;
  }
  byId("status").textContent = words.length > 0 ? `${count} found` : "";
}

function openAll() {
  const isOpen = byId("toggle").getAttribute("aria-pressed") !== "true";
  byId("toggle").setAttribute("aria-pressed", isOpen);
  for (const route of document.querySelectorAll("details")) route.open = isOpen;
}

/** Opens the route that the URL of the page names. */
function openTarget() {
  const target = byId(location.hash.slice(1));
  // The browser has looked for the target before it existed.
  target?.scrollIntoView();
  if (target?.localName !== "details") return;
  target.open = true;
  target.firstChild.focus();
}

async function start() {
  const response = await fetch("/openapi.json");
  if (!response.ok) throw new Error(`the server returned the status ${response.status}`);
  api = await response.json();
  showDocument();
  byId("filter").addEventListener("input", applyFilter);
  byId("toggle").addEventListener("click", openAll);
  addEventListener("hashchange", openTarget);
  openTarget();
  await watchSender("/apiaccess/login" in api.paths);
}

start().catch((error) => {
  byId("status").textContent = `Cannot load the document: ${error.message}. Reload the page.`;
});
