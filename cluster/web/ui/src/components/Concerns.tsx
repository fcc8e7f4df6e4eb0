import { useQuery } from "../api/query";
import type { Concern } from "../attention";
import { Action } from "./Action";
import { Icon } from "./Icon";
import { Loaded, usePaging } from "./layout";
import { Dialog, dialog } from "./overlay";
import { Message } from "./text";

function Explanation({ id }: { id: string }) {
  const entry = useQuery("explain", { reason: id }, "never");
  return (
    <Dialog title={entry.data?.title ?? id}>
      <Loaded query={entry}>
        {({ text }) => (
          <p class="prose">
            <Message text={text} />
          </p>
        )}
      </Loaded>
    </Dialog>
  );
}

export function Concerns({ concerns }: { concerns: Concern[] }) {
  const [shown, more] = usePaging(concerns, 6);
  return (
    <>
      {shown.map(({ tone, title, reason, link, operation }) => (
        <div class="concern" key={title ?? reason?.message}>
          <span class={`emblem ${tone}`}>
            <Icon name={tone} />
          </span>
          <div class="grow">
            {title && <h3>{title}</h3>}
            <p class={title && "muted"}>
              <Message text={reason?.message} />{" "}
              {reason?.id && (
                <button
                  type="button"
                  class="link"
                  title={reason.id}
                  onClick={() => dialog.set(<Explanation id={reason.id} />)}
                >
                  Explain
                </button>
              )}
            </p>
          </div>
          {link && (
            <a class="button" href={link.href}>
              {link.label}
            </a>
          )}
          {operation && <Action operation={operation} />}
        </div>
      ))}
      {more}
    </>
  );
}
