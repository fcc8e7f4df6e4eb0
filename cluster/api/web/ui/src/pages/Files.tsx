import { useQuery } from "../api/query";
import type { Stack, StackFile } from "../api/types";
import { Card, Empty, Loaded } from "../components/layout";
import { CommitID, ExternalLink } from "../components/text";
import { useParameter } from "../router";

const withheldTitles = {
  secret: "Not shown, because it holds secrets",
  binary: "Not shown, because it is not text",
  large: "Not shown, because it is larger than 256 KiB",
};

function Content({ file: { text = "", masked, withheld } }: { file: StackFile }) {
  if (withheld) return <Empty icon={withheld === "secret" ? "secrets" : "neutral"} title={withheldTitles[withheld]} />;
  const lines = text.replace(/\n$/, "").split("\n");
  return (
    <>
      {masked && <p class="padded muted">What looks like a secret appears as ***, with the rest of its line.</p>}
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <div class="file" tabIndex={0}>
        <pre aria-hidden="true">{lines.map((_, i) => i + 1).join("\n")}</pre>
        <pre>{lines.join("\n")}</pre>
      </div>
    </>
  );
}

export function Files({ stack }: { stack: Stack }) {
  const [path, setPath] = useParameter("path");
  return (
    <Loaded query={useQuery("stack/files", { stack: stack.name, path })}>
      {({ commit, paths, truncated, file }) => {
        if (!file)
          return (
            <div class="card">
              <Empty icon="search" title="No files">
                The newest commit that the leader has read does not have this stack's files.
              </Empty>
            </div>
          );
        const tools = (
          <>
            <span class="muted">
              Commit <CommitID revision={{ commit }} />
            </span>
            {file.url && <ExternalLink url={file.url}>Open in Git</ExternalLink>}
            {file.editURL && <ExternalLink url={file.editURL}>Edit in Git</ExternalLink>}
            <select aria-label="File" value={file.path} onChange={(e) => setPath(e.currentTarget.value)}>
              {paths?.map((name) => (
                <option value={name}>{name}</option>
              ))}
              {truncated && <option disabled>More files are not listed</option>}
            </select>
          </>
        );
        return (
          <Card title="Files" tools={tools}>
            {stack.sync !== "Synced" && <p class="banner warn">The stack may not run this commit. See Changes.</p>}
            <Content file={file} />
          </Card>
        );
      }}
    </Loaded>
  );
}
