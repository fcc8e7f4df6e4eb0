import { useEffect, useErrorBoundary, useRef } from "preact/hooks";
import { signOut } from "../api/client";
import { type Query, useChangeStream, useQuery } from "../api/query";
import type { Overview } from "../api/types";
import { concernsOf } from "../attention";
import { ClusterContext, useCluster } from "../cluster";
import { formatClock, humanize } from "../format";
import { EventsPage } from "../pages/Events";
import { ImagesPage } from "../pages/Images";
import { JobsPage } from "../pages/Jobs";
import { NodePage } from "../pages/Node";
import { NodesPage } from "../pages/Nodes";
import { OverviewPage } from "../pages/Overview";
import { PeriodPage } from "../pages/Period";
import { PolicyPage } from "../pages/Policy";
import { RoutesPage } from "../pages/Routes";
import { SecretsPage } from "../pages/Secrets";
import { ServicePage } from "../pages/Service";
import { StackPage } from "../pages/Stack";
import { TaskPage } from "../pages/Task";
import { VolumesPage } from "../pages/Volumes";
import { href, route } from "../router";
import { useStore } from "../store";
import { Icon } from "./Icon";
import { Empty, Loaded, NotFound } from "./layout";
import { Dialog, dialog, Overlays } from "./overlay";

const sections = [
  "overview",
  "nodes",
  "routes",
  "jobs",
  "volumes",
  "images",
  "secrets",
  "policy",
  "events",
  "audit",
] as const;
/** The sections that a user who is limited to stacks may not read. */
const clusterSections: string[] = ["nodes", "images", "secrets"];

function Page({ path }: { path: string[] }) {
  const [error] = useErrorBoundary((cause) => console.error(cause));
  const [section = "overview", stack, child] = path;
  if (error)
    return (
      <Empty icon="warn" title="This page failed">
        Reload it, or report this error: {String(error)}
      </Empty>
    );
  switch (section) {
    case "overview":
      return <OverviewPage />;
    case "stacks":
      return stack ? <StackPage name={stack} tab={child} /> : <OverviewPage />;
    case "tasks":
      return stack && child ? <TaskPage key={child} stack={stack} name={child} /> : <NotFound />;
    case "logs":
      return stack ? <PeriodPage stack={stack} /> : <NotFound />;
    case "nodes":
      return stack ? <NodePage name={stack} /> : <NodesPage />;
    case "services":
      return stack && child ? <ServicePage key={child} stack={stack} name={child} /> : <NotFound />;
    case "routes":
      return <RoutesPage />;
    case "images":
      return <ImagesPage />;
    case "secrets":
      return <SecretsPage />;
    case "policy":
      return <PolicyPage />;
    case "jobs":
      return <JobsPage />;
    case "volumes":
      return <VolumesPage />;
    case "events":
    case "audit":
      return <EventsPage audit={section === "audit"} />;
    default:
      return <NotFound />;
  }
}

function toggleTheme() {
  const { dataset } = document.documentElement;
  const opposite = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
  dataset.theme = dataset.theme === opposite ? "system" : opposite;
  localStorage.setItem("theme", dataset.theme);
}

function showShortcuts() {
  dialog.set(
    <Dialog title="Keyboard shortcuts">
      <p>
        <kbd>/</kbd> Search this page
      </p>
      {sections.map((name) => (
        <p>
          <kbd>g</kbd> <kbd>{name[0]}</kbd> Go to {name}
        </p>
      ))}
      <p>
        <kbd>?</kbd> Show this list
      </p>
    </Dialog>,
  );
}

function useShortcuts() {
  useEffect(() => {
    let previous = "";
    const onKey = (event: KeyboardEvent) => {
      const isTyping = event.target instanceof Element && event.target.closest("input, select, textarea, dialog");
      if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
      const section = previous === "g" && sections.find((name) => name[0] === event.key);
      previous = event.key;
      if (section) location.hash = href(section);
      if (event.key === "?") showShortcuts();
      if (event.key === "/") {
        event.preventDefault();
        document.querySelector<HTMLElement>("input[type=search]")?.focus();
      }
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
}

function Sidebar({ section }: { section?: string }) {
  const cluster = useCluster();
  const { identity } = cluster;
  const concerns = concernsOf(cluster);
  const current = sections.find((name) => name === section) ?? "overview";
  return (
    <aside class="sidebar">
      <a class="brand" href="#/">
        <img src="/logo.svg" alt="" />
        <span>
          gitopsd<small>{identity.cluster}</small>
        </span>
      </a>
      <nav aria-label="Sections">
        {sections
          .filter((name) => !clusterSections.includes(name) || !identity.stacks)
          .map((name) => (
            <a key={name} href={href(name)} aria-current={name === current ? "page" : undefined}>
              <Icon name={name} />
              {name === "routes" ? "Sites" : humanize(name)}
              {name === "overview" && concerns[0] && (
                <span class={`counter ${concerns[0].tone}`}>{concerns.length}</span>
              )}
            </a>
          ))}
      </nav>
      <div class="about row">
        <button type="button" class="link" onClick={showShortcuts}>
          Shortcuts
        </button>
        <a href="/licenses.txt">Licenses</a>
      </div>
      <div class="account">
        <span class="grow" title={identity.name}>
          <strong>{identity.name}</strong>
          <small>{identity.role}</small>
        </span>
        <button type="button" title="Switch theme" aria-label="Switch theme" onClick={toggleTheme}>
          <Icon name="theme" />
        </button>
        <button type="button" title="Sign out" aria-label="Sign out" onClick={signOut}>
          <Icon name="exit" />
        </button>
      </div>
    </aside>
  );
}

function StaleBanner({ overview: { data, error, loadedAt = 0 } }: { overview: Query<Overview> }) {
  if (error)
    return (
      <p class="banner stale warn" role="alert">
        <strong>Connection lost.</strong> Showing data from {formatClock(loadedAt)}. Reconnecting…
      </p>
    );
  if (!data?.noQuorum) return null;
  return (
    <p class="banner stale bad" role="alert">
      <strong>No quorum:</strong> {data.conditions?.[0]?.message} Actions are disabled.
    </p>
  );
}

/** The frame of all pages of a signed-in user. */
export function Shell() {
  useChangeStream();
  useShortcuts();
  const { path } = useStore(route);
  const identity = useQuery("whoami", {}, "never");
  const overview = useQuery("overview");
  const nodes = useQuery("nodes", identity.data && !identity.data.stacks ? {} : null);
  const main = useRef<HTMLElement>(null);
  const page = path.slice(0, 2).join("/");
  useEffect(() => {
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page]);
  const data = identity.data &&
    overview.data && { identity: identity.data, overview: overview.data, nodes: nodes.data ?? [] };
  return (
    <Loaded query={data ? { data } : { error: identity.error ?? overview.error }}>
      {(cluster) => (
        <ClusterContext.Provider value={cluster}>
          <div class="shell">
            <Sidebar section={path[0]} />
            <main ref={main} tabIndex={-1}>
              <StaleBanner overview={overview} />
              <Page key={page} path={path} />
            </main>
          </div>
          <Overlays />
        </ClusterContext.Provider>
      )}
    </Loaded>
  );
}
