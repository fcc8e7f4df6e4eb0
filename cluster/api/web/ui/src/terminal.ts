// An exec session in xterm.js. This is a bundle of its own, which the page loads when a terminal is opened.
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";

/** The kinds of frames of POST /v1/exec. A frame is its kind, the length of its payload, and the payload. */
const frames = { stdin: 1, resize: 2, stdout: 3, exit: 5, error: 6 };
const headerSize = 5;
const maxPayload = 32 << 10;
/** Output beyond this backlog is dropped, so that a flood can still be interrupted. */
const maxBacklog = 8 << 20;

export interface TerminalOptions {
  parent: HTMLElement;
  csrf: string;
  request: { task: string; container?: string; command: string[] };
  /** The keys that were pressed while this bundle loaded. */
  typedAhead: string;
  onConnected: () => void;
  onEnd: (message: string) => void;
}

/**
 * Returns a document whose elements apply styles through the CSSOM. xterm.js writes style elements and attributes,
 * which the Content Security Policy forbids.
 */
function documentWithSheets(sheets: CSSStyleSheet[]): Document {
  const createElement = (tag: string) => {
    const element = Document.prototype.createElement.call(document, tag === "style" ? "template" : tag);
    if (tag === "style") {
      const sheet = new CSSStyleSheet();
      sheets.push(sheet);
      document.adoptedStyleSheets.push(sheet);
      Object.defineProperty(element, "textContent", { set: (css) => sheet.replaceSync(css) });
    }
    element.setAttribute = (name, value) => {
      if (name === "style") element.style.cssText = value;
      else Element.prototype.setAttribute.call(element, name, value);
    };
    return element;
  };
  return new Proxy(document, {
    get(target, key) {
      const value = Reflect.get(target, key);
      if (key === "createElement") return createElement;
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

/** Returns a function that takes the bytes of a stream in any pieces. */
function frameReader(onFrame: (kind: number, payload: Uint8Array) => void) {
  let rest = new Uint8Array();
  return (chunk: Uint8Array) => {
    const joined = new Uint8Array(rest.length + chunk.length);
    joined.set(rest);
    joined.set(chunk, rest.length);
    for (rest = joined; rest.length >= headerSize;) {
      const header = new DataView(rest.buffer, rest.byteOffset);
      const end = headerSize + header.getUint32(1);
      if (rest.length < end) break;
      onFrame(header.getUint8(0), rest.slice(headerSize, end));
      rest = rest.subarray(end);
    }
  };
}

/** Starts a session, and returns a function that ends it. */
export function openTerminal({ parent, csrf, request, typedAhead, onConnected, onEnd }: TerminalOptions) {
  const sheets: CSSStyleSheet[] = [];
  const documentOverride = documentWithSheets(sheets);
  const terminal = new Terminal({
    documentOverride,
    fontFamily: getComputedStyle(parent).fontFamily,
    fontSize: 13,
    minimumContrastRatio: 4.5,
    scrollback: 5000,
    theme: { background: "#0d1016", foreground: "#e6e9f0" },
    linkHandler: { activate() {} }, // a program's output must not open pages
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  document.createElement = documentOverride.createElement; // the scroll bar of xterm.js 6.0 ignores the override
  try {
    terminal.open(parent);
  } finally {
    Reflect.deleteProperty(document, "createElement");
  }
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey)); // leaves the terminal
  fit.fit();
  terminal.focus();
  const observer = new ResizeObserver(() => requestAnimationFrame(() => parent.isConnected && fit.fit()));
  observer.observe(parent);

  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/terminal`, ["gitopsd-terminal", csrf]);
  socket.binaryType = "arraybuffer";
  const unsent: [number, Uint8Array][] = [[frames.stdin, new TextEncoder().encode(typedAhead)]];
  const send = (kind: number, bytes: Uint8Array) => {
    if (socket.readyState === WebSocket.CONNECTING) unsent.push([kind, bytes]);
    for (let at = 0; at < bytes.length && socket.readyState === WebSocket.OPEN; at += maxPayload) {
      const payload = bytes.subarray(at, at + maxPayload);
      socket.send(Uint8Array.of(kind, 0, 0, payload.length >> 8, payload.length, ...payload));
    }
  };
  terminal.onData((text) => send(frames.stdin, new TextEncoder().encode(text)));
  terminal.onBinary((text) =>
    send(
      frames.stdin,
      Uint8Array.from(text, (c) => c.charCodeAt(0)),
    ),
  );
  terminal.onResize(({ cols, rows }) => send(frames.resize, Uint8Array.of(cols >> 8, cols, rows >> 8, rows)));

  let backlog = 0;
  let isDropping = false;
  const print = (bytes: Uint8Array) => {
    if (backlog > maxBacklog && !isDropping) terminal.write("\r\n[output was dropped]\r\n");
    isDropping = backlog > (isDropping ? maxBacklog / 2 : maxBacklog);
    if (isDropping) return;
    backlog += bytes.length;
    terminal.write(bytes, () => {
      backlog -= bytes.length;
    });
  };
  let ending = "The connection failed or was closed.";
  const receive = frameReader((kind, payload) => {
    if (kind === frames.stdout) {
      onConnected();
      print(payload);
    }
    if (kind === frames.exit) ending = `The command exited with code ${new DataView(payload.buffer).getInt32(0)}.`;
    if (kind === frames.error) ending = JSON.parse(new TextDecoder().decode(payload)).error;
  });
  socket.onopen = () => {
    const size = { columns: terminal.cols, rows: terminal.rows };
    socket.send(JSON.stringify({ ...request, stdin: true, tty: true, size }));
    for (const [kind, bytes] of unsent.splice(0)) send(kind, bytes);
  };
  socket.onmessage = ({ data }) => receive(new Uint8Array(data));
  socket.onclose = () => onEnd(ending);
  return () => {
    socket.onclose = socket.onmessage = null;
    socket.close();
    observer.disconnect();
    terminal.dispose();
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((sheet) => !sheets.includes(sheet));
  };
}
