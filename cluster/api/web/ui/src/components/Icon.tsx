const circle = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";

const paths = {
  overview: "M4 4h6v8H4zM14 4h6v4h-6zM14 12h6v8h-6zM4 16h6v4H4z",
  service: "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
  task: "M12 3l8 4v10l-8 4-8-4V7zM4 7l8 4 8-4M12 11v10",
  route: `${circle}M3 12h18M12 3c-5 5-5 13 0 18c5-5 5-13 0-18`,
  nodes: "M3 4h18v6H3zM3 14h18v6H3zM7 7h1M7 17h1",
  jobs: `${circle}M12 7v5l3 2`,
  volumes: "M4 6a8 3 0 1 0 16 0a8 3 0 1 0-16 0v12a8 3 0 0 0 16 0V6M4 12a8 3 0 0 0 16 0",
  events: "M3 12h4l3-7 4 14 3-7h4",
  audit: "M12 3l8 3v6c0 4-3 7-8 9c-5-2-8-5-8-9V6zM9 12l2 2 4-4",
  routes: `${circle}M3 12h18M12 3c-5 5-5 13 0 18c5-5 5-13 0-18`,
  images: "M3 8h18v12H3zM3 8l3-4h12l3 4M10 12h4",
  secrets: "M5 11h14v9H5zM8 11V7a4 4 0 0 1 8 0v4",
  policy: "M6 3h12v18H6zM9 8h6M9 12h6M9 16h3",
  search: "M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l5 5",
  theme: "M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10",
  exit: "M10 4H5v16h5M10 12h10M16 8l4 4-4 4",
  good: `${circle}M8 12l3 3 5-6`,
  bad: `${circle}M9 9l6 6M15 9l-6 6`,
  warn: "M12 3l10 17H2zM12 10v4M12 17v0",
  busy: `${circle}M10 9v6M14 9v6`,
  neutral: `${circle}M12 11v5M12 8v0`,
};

export type IconName = keyof typeof paths;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
