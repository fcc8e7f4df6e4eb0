// The settings of VitePress. The pages are written for GitHub, so these make it read them as GitHub does.
import { existsSync, readFileSync } from "node:fs";
import { posix } from "node:path";
import { fileURLToPath } from "node:url";

const pages = fileURLToPath(new URL("..", import.meta.url));
const repository = process.env.SITE_REPOSITORY || "https://github.com/gitopsd/gitopsd";

const toIndex = (path) => path.replace(/(^|\/)README\.md/, "$1index.md");
const isPage = (path) => path.endsWith(".md") && existsSync(pages + path);
const slugify = (heading) => heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, "").replaceAll(" ", "-");

// resolveLink returns the target of a link on a page. A file that is not on the site is shown in the repository.
function resolveLink(href, page) {
  if (/^(#|[a-z]+:)/.test(href)) return href;
  const target = posix.join(posix.dirname(page), href);
  return isPage(target.split("#")[0]) ? toIndex(href) : `${repository}/blob/main/${target}`;
}

function readAsGitHub(md) {
  md.core.ruler.before("block", "comments", (state) => {
    state.src = state.src.replace(/^<!--.*-->$/gm, "");
  });
  md.core.ruler.push("repository-links", ({ tokens, env }) => {
    for (const token of tokens.flatMap((block) => block.children ?? [])) {
      if (token.type === "link_open") token.attrSet("href", resolveLink(token.attrGet("href"), env.relativePath));
    }
  });
  // Vue would evaluate the double braces of a template in the text.
  for (const rule of ["text", "code_inline"]) {
    const render = md.renderer.rules[rule];
    md.renderer.rules[rule] = (...args) => render(...args).replaceAll("{{", "&#123;&#123;");
  }
}

// sidebar has a group for each row of the tables in the manual's index.
function sidebar() {
  const sections = readFileSync(`${pages}docs/README.md`, "utf8").split("\n## ").slice(1);
  return sections.map((section) => ({
    text: section.split("\n")[0],
    items: [...section.matchAll(/^\| ([^|]+) \| (.*\]\(.*) \|$/gm)].map(([, text, cell]) => ({
      text,
      collapsed: true,
      items: [...cell.matchAll(/\[([^\]]+)\]\(([^)]+)\)/g)].map(([, text, href]) => {
        const link = resolveLink(href, "docs/README.md");
        return { text, link: link.includes("://") ? link : posix.join("/docs", link) };
      }),
    })),
  }));
}

export default {
  title: "gitopsd",
  description: "GitOps for your own machines",
  base: process.env.SITE_BASE || "/",
  rewrites: toIndex,
  markdown: {
    html: false,
    linkify: false,
    attrs: { disable: true },
    anchor: { slugify },
    config: readAsGitHub,
  },
  themeConfig: {
    search: { provider: "local" },
    outline: [2, 3],
    nav: [
      { text: "Manual", link: "/docs/" },
      { text: "Source", link: repository },
    ],
    sidebar: [
      { text: "Getting started", link: "/docs/getting-started" },
      { text: "Concepts", link: "/docs/concepts" },
      { text: "Everyday tasks", link: "/docs/guides/everyday" },
      { text: "Troubleshooting", link: "/docs/troubleshooting" },
      ...sidebar(),
    ],
  },
};
