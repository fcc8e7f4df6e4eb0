// TestWebUIHasTheComposeKeys in cluster/api generates this table.
import table from "./compose-keys.json";

const keys = new Map(Object.entries(table));

/** Returns the key in a Compose file for the path of a service's field, like api.ComposeKey. */
export function composeKey(service: string, path: string) {
  const [, container = service, rest = path] = path.match(/^containers\[([^\]]+)\]\.?(.*)$/) ?? [];
  const field = rest.match(/^(\w+)(?:\.\w+)?/)?.find((name) => keys.has(name));
  const key = field ? keys.get(field) + rest.slice(field.length) : rest;
  return container === service && key ? key : ["services", container, key].filter(Boolean).join(".");
}
