// TestWebUIHasTheComposeKeys in cluster/api generates these tables.
import tables from "./compose-keys.json";
import type { Change } from "./types";

const keys = new Map(Object.entries(tables.service));
const stackKeys = new Map(Object.entries(tables.stack));
const nestedKeys = new Map(Object.entries(tables.nested));
const flagValues = new Map(Object.entries(tables.flags));

/** Returns the key in a Compose file for the path of a service's field, like api.ComposeKey. */
function composeKey(service: string, whole: string) {
  const parts = nestedKeys.get(whole.split("[")[0] ?? "") ?? [];
  const path = parts.reduce((text, [from = "", to = ""]) => text.replace(from, to), whole);
  const [, container = service, rest = path] = path.match(/^containers\[([^\]]+)\]\.?(.*)$/) ?? [];
  const field = rest.match(/^(\w+)(?:\.\w+)?/)?.find((name) => keys.has(name));
  const key = field ? keys.get(field) + rest.slice(field.length) : rest;
  return container === service && key ? key : ["services", container, key].filter(Boolean).join(".");
}

/** Returns a changed field with the key and the Boolean values that users write, like api.AsWritten. */
export function asWritten(change: Change, service: string | undefined, isCompose = false): Change {
  let path = service ? composeKey(service, change.path) : (stackKeys.get(change.path) ?? change.path);
  if (service && !isCompose) {
    if (!path.startsWith("x-gitops.rollout.")) return change;
    path = path.replace("x-gitops.rollout.", "");
  }
  const [set, unset] = flagValues.get(change.path.split(".").at(-1) ?? "") ?? [];
  if (set && change.new === "true") return { ...change, path, old: unset, new: set };
  if (set && change.old === "true") return { ...change, path, old: set, new: unset };
  return { ...change, path };
}
