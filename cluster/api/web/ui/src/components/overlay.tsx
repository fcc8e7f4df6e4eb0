import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { route } from "../router";
import { Store, useStore } from "../store";
import { Icon } from "./Icon";
import { Message } from "./text";

const toastDuration = 6000;

/** The open dialog. It lives outside the page, so live updates cannot change what it confirms. */
export const dialog = new Store<ComponentChildren>(null);
export const toast = new Store<{ tone: "good" | "bad"; text: string; link?: { label: string; href: string } } | null>(
  null,
);

export function closeDialog() {
  dialog.set(null);
}

route.subscribe(closeDialog);

export function Dialog({
  title,
  action,
  busy,
  notice,
  children,
}: {
  title: string;
  action?: ComponentChildren;
  /** Whether the action was sent and can no longer be canceled. */
  busy?: boolean;
  /** Stays in view while the content scrolls. */
  notice?: ComponentChildren;
  children: ComponentChildren;
}) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    element.current?.showModal();
    // The browser focuses the scrollable text. Prefer a field, or else the harmless button.
    element.current?.querySelector<HTMLElement>("form :is(input, select, textarea):enabled, footer button")?.focus();
  }, []);
  return (
    <dialog ref={element} aria-label={title} onClose={closeDialog}>
      <h2>{title}</h2>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <div class="content" tabIndex={0}>
        {children}
      </div>
      {notice}
      <footer class="row">
        <button type="button" onClick={() => element.current?.close()}>
          {action && !busy ? "Cancel" : "Close"}
        </button>
        {action}
      </footer>
    </dialog>
  );
}

export function Overlays() {
  const current = useStore(toast);
  useEffect(() => {
    if (current?.tone !== "good") return; // errors stay until they are dismissed
    const timer = setTimeout(() => toast.set(null), toastDuration);
    return () => clearTimeout(timer);
  }, [current]);
  useEffect(
    () => () => {
      closeDialog();
      toast.set(null);
    },
    [],
  );
  return (
    <>
      {useStore(dialog)}
      <div role="status">
        {current && (
          <div class={`toast ${current.tone}`}>
            <Icon name={current.tone} />
            <p>
              <Message text={current.text} />{" "}
              {current.link && (
                <a class="command" href={current.link.href}>
                  {current.link.label}
                </a>
              )}
            </p>
            <button type="button" onClick={() => toast.set(null)}>
              Dismiss
            </button>
          </div>
        )}
      </div>
    </>
  );
}
