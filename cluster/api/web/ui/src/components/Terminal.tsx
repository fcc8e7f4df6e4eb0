import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { session } from "../api/client";
import type { TerminalOptions } from "../terminal";
import { Card } from "./layout";
import { Badge, Message } from "./text";

const bundle = "/terminal";

async function loadTerminal(): Promise<typeof import("../terminal")> {
  const link = Object.assign(document.createElement("link"), { rel: "stylesheet", href: `${bundle}.css` });
  const styles = new Promise((resolve, reject) => {
    link.onload = resolve;
    link.onerror = reject;
  });
  document.querySelector(`link[href="${bundle}.css"]`)?.remove();
  document.head.append(link);
  const [module] = await Promise.all([import(`${location.origin}${bundle}.js`), styles]);
  return module;
}

/**
 * A terminal in a task. Only a click starts a session, so a link cannot run a command. Its output stays when no
 * container is left.
 */
export function Terminal({ task, containers }: { task: string; containers: string[] }) {
  const screen = useRef<HTMLDivElement>(null);
  const [request, setRequest] = useState<TerminalOptions["request"]>();
  const [isConnected, setConnected] = useState(false);
  const [ending, setEnding] = useState("");
  useLayoutEffect(() => {
    const parent = screen.current;
    if (!request || !parent) return;
    let isWanted = true;
    let close = () => {};
    let typedAhead = "";
    const loading = new AbortController();
    const keepKey = (event: KeyboardEvent) => {
      const text = event.key === "Enter" ? "\r" : event.key;
      if (text.length > 1 || event.ctrlKey || event.metaKey) return;
      typedAhead += text;
      event.preventDefault();
      event.stopPropagation();
    };
    addEventListener("keydown", keepKey, { capture: true, signal: loading.signal });
    const options = {
      parent,
      request,
      csrf: session.value ?? "",
      onConnected: () => setConnected(true),
      onEnd: setEnding,
    };
    loadTerminal()
      .finally(() => loading.abort())
      .then(
        ({ openTerminal }) => {
          if (isWanted) close = openTerminal({ ...options, typedAhead });
        },
        () => setEnding("The terminal failed to load; reload the page."),
      );
    return () => {
      isWanted = false;
      loading.abort();
      close();
    };
  }, [request]);
  if (!request && containers.length === 0) return null;
  const isOpen = !!request && !ending;
  const submit = (form: HTMLFormElement) => {
    const fields = new FormData(form);
    const command = String(fields.get("command")).trim().split(/\s+/);
    setConnected(false);
    setEnding("");
    setRequest(isOpen ? undefined : { task, command, container: String(fields.get("container") ?? "") });
  };
  const tools = (
    <form
      class="row"
      onSubmit={(e) => {
        e.preventDefault();
        submit(e.currentTarget);
      }}
    >
      {isOpen && <Badge status={isConnected ? "Connected" : "Connecting"} />}
      {containers.length > 1 && (
        <select name="container" aria-label="Container" disabled={isOpen}>
          {containers.map((name) => (
            <option value={name}>{name}</option>
          ))}
        </select>
      )}
      <input
        name="command"
        aria-label="Command"
        defaultValue="sh"
        required
        disabled={isOpen}
        spellcheck={false}
        autocapitalize="off"
      />
      <button type="submit" disabled={!isOpen && containers.length === 0}>
        {isOpen ? "Disconnect" : "Connect"}
      </button>
    </form>
  );
  return (
    <Card title="Terminal" tools={tools}>
      {ending && (
        <p class="banner neutral" role="status">
          <Message text={ending} />
        </p>
      )}
      {request && (
        <div class="terminal-frame">
          <div ref={screen} />
        </div>
      )}
      {isOpen && (
        <small class="padded">
          The audit trail records this session, but not what you type. Shift+Tab leaves the terminal.
        </small>
      )}
    </Card>
  );
}
